/** `query` against real nodes. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { InterruptedError, runCli } from '../src/run-cli.ts';
import { AUTH_TOKEN, app, startAppCluster } from './app-cluster.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

describe('query', () => {
  test('prints the newest value through a follower, escaped and with the tags of inspect --state', async (t) => {
    const { leader, followers, as, folder } = await startAppCluster(t, 2);
    const value = { at: new Date(0), bytes: new Uint8Array([1, 255]), rows: new Map([[1n, '\u001b[2J\u009b\n']]) };
    await leader.commands.put(['a', [value.at, value.bytes, value.rows]]);
    const expected = [
      { $Date: '1970-01-01T00:00:00.000Z' },
      { $Uint8Array: '01ff' },
      { $Map: [[{ $bigint: '1' }, '\u001b[2J\u009b\n']] },
    ];
    for (const mode of [[], ['--json']]) {
      const { code, output } = await runCommand(['query', 'get', '"a"', ...mode, ...as('writer', followers[0])]);
      assert.deepEqual([code, JSON.parse(output)], [0, expected]);
      assert.doesNotMatch(output.replaceAll('\n', ''), /\p{Cc}/u);
    }
    await runCommand(['backup', '--to', join(folder, 'backup'), ...as('operator')]);
    assert.ok(
      (await runCommand(['inspect', '--state', join(folder, 'backup')])).output.includes('"$Uint8Array":"01ff"'),
    );
  });

  test('reads the tags in its input, so that a result can be passed back', async (t) => {
    const { as } = await startAppCluster(t, 1);
    const input = {
      $$own: [{ $undefined: true }, { $number: 'NaN' }, { $Buffer: '00' }, { $Uint8Array: '' }],
      cursor: { $Map: [[{ $bigint: '-1' }, { $Set: [{ $Date: '2026-11-23T14:42:28.000Z' }] }]] },
    };
    const echo = (...json: string[]) => runCommand(['query', 'echo', ...json, ...as('writer')]);
    assert.deepEqual(JSON.parse((await echo(JSON.stringify(input))).output), input);
    assert.equal((await echo('-5')).output, '-5\n');
    assert.deepEqual(JSON.parse((await echo()).output), { $undefined: true });
    for (const [json, message] of [
      ['ada', /the input is not JSON .*'"ada"' for a string/],
      ['{"$Date":"2026-02-30T00:00:00.000Z"}', /\$Date in the input must be a time/],
      ['{"$Date":null}', /\$Date in the input must be a time/],
      ['{"$Buffer":"0g"}', /\$Buffer in the input must be a string of bytes in hex/],
      ['{"$Map":[1]}', /\$Map in the input must be an array of \[key, value\] pairs/],
    ] as const) {
      const { code, errors } = await echo(json);
      assert.equal(code, 64);
      assert.match(errors, message);
    }
  });

  test('fails for an unknown name, an input that the schema refuses, and a rejection', async (t) => {
    const { as } = await startAppCluster(t, 1);
    for (const mode of [[], ['--watch']]) {
      for (const [words, message] of [
        [['nothing'], /query: TypeError: there is no query 'nothing'/],
        [['get', '7'], /the input of 'get' does not match its schema/],
        [['get', '"b"'], /rejected the call: NOT_FOUND\n{"code":"NOT_FOUND","key":"b","status":404}/],
      ] as const) {
        const { code, output, errors } = await runCommand(['query', ...words, ...mode, ...as('writer')]);
        assert.deepEqual([code, output], [1, '']);
        assert.match(errors, message);
      }
    }
    const { error } = JSON.parse((await runCommand(['query', 'get', '"b"', '--json', ...as('writer')])).output);
    assert.deepEqual([error.code, error.rejection], ['INVALID_REQUEST', { code: 'NOT_FOUND', key: 'b', status: 404 }]);
  });

  test('needs the role read and the consent of authorize, but not access to the status', async (t) => {
    const { leader, as } = await startAppCluster(t, 1);
    assert.equal((await runCommand(['query', 'size', ...as('reports')])).output, '0\n');
    assert.match((await runCommand(['query', 'echo', ...as('reports')])).errors, /authorize hook denied/);
    assert.match((await runCommand(['query', 'size', ...as('monitor')])).errors, /the call needs read/);
    assert.match((await runCommand(['query', 'size', '--url', leader.address])).errors, /pass --token-file/);
  });

  test('needs a quorum, except with --stale', async (t) => {
    const { followers, as } = await startAppCluster(t, 2);
    await followers[0]?.raft.shutdown();
    assert.equal((await runCommand(['query', 'size', '--stale', ...as('writer')])).output, '0\n');
    assert.equal((await runCommand(['query', 'size', '--timeout-ms', '300', ...as('writer')])).code, 1);
  });

  test('--watch continues after its node has failed, and reports an outage', async (t) => {
    const { leader, followers, as } = await startAppCluster(t, 3);
    const [terminal, controller] = [fakeTerminal(), new AbortController()];
    const args = ['query', 'size', '--watch', '--json', ...as('writer')];
    const watching = runCli(args, { terminal, signal: controller.signal });
    t.after(() => controller.abort());
    await until(() => terminal.output() === '0\n');
    await leader.shutdown();
    await followers[0]?.commands.put(['a', 1], { timeoutMs: 60_000 });
    await until(() => terminal.output() === '0\n1\n');
    await Promise.all(followers.map((node) => node.raft.shutdown()));
    await until(() => /the result may be outdated: .*\n$/.test(terminal.errors()));
    controller.abort(new InterruptedError('SIGINT'));
    assert.equal(await watching, 130);
  });

  test('--watch ends when its reader has closed the pipe', async (t) => {
    const { leader, as } = await startAppCluster(t, 1);
    const { code, stderr } = await runProgram(['query', 'size', '--watch', ...as('writer')], ({ stdout }) => {
      stdout.once('data', () => stdout.destroy());
      stdout.once('close', () => void leader.commands.put(['a', 1]));
    });
    assert.deepEqual([code, stderr], [0, '']);
  });

  test('passes --raw to onQuery, and sends that handler no name', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const state = { initialState: () => ({}), apply: () => null };
    const node = await startNode({ id: 1, address, peers: [address], directory: null, logger: SILENT, ...state });
    t.after(() => node.shutdown());
    node.onQuery((_state, key: string) => `${key}!`);
    assert.equal((await runCommand(['query', '--raw', '"a"', '--url', address])).output, '"a!"\n');
    assert.match((await runCommand(['query', 'a', '--url', address])).errors, /has no typed queries.*--raw/);
  });

  test('works over TLS without being told the name of the cluster, as does backup', async (t) => {
    const [[address = ''], root] = [await freeAddresses(1), temporaryDirectory()];
    const own = makeCertificate('node', 'zlayer-consensus:/shop/1');
    const options = { directory: null, logger: SILENT, config: { clusterName: 'shop' }, authToken: AUTH_TOKEN, app };
    const node = await startNode({ id: 1, address, peers: [address], tls: { ...own, ca: own.cert }, ...options });
    t.after(() => node.shutdown());
    const files = { ca: own.cert, cert: own.cert, key: own.key, 'token-file': AUTH_TOKEN };
    const connection = Object.entries(files).flatMap(([name, text]) => {
      writeFileSync(join(root, name), text);
      return [`--${name}`, join(root, name)];
    });
    connection.push('--url', `https://${address}`);
    assert.deepEqual(await runCommand(['query', 'size', ...connection]), { code: 0, output: '0\n', errors: '' });
    assert.equal((await runCommand(['backup', '--to', join(root, 'backup'), ...connection])).code, 0);
  });
});

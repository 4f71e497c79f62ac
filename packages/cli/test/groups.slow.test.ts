/** Runs `zlayer-consensus groups` against real hosts. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { handleOf } from 'zlayer-consensus/extension';
import { escapeControls } from 'zlayer-consensus/toolkit';
import { type GroupsStatus, type Host, memoryKind, startHost } from 'zlayer-groups';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { formatName } from '../src/groups/format-status.ts';
import { type CommandResult, type FakeTerminalOptions, runCommand } from './fake-terminal.ts';

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const ROLES = { operator: 'admin', alice: 'read', prometheus: 'monitor' } as const;

const counter = memoryKind({
  initialState: () => ({ n: 0 }),
  apply: (state, by: number) => state.n + by,
  query: (state, label: string) => new Map([[label, state.n]]),
});

/** Stores a file of its own, like a database. */
const filed: typeof counter = {
  instantiate(host, replica) {
    mkdirSync(replica.directory ?? '', { recursive: true });
    writeFileSync(join(replica.directory ?? '', 'data'), Buffer.alloc(100 * 1024));
    return counter.instantiate(host, replica);
  },
};

const kinds = { counter, filed };

describe('zlayer-consensus groups', () => {
  const directory = temporaryDirectory();
  const tokenOf = (name: string): string => `the-long-secret-of-${name}`;
  let peers: readonly string[] = [];
  let hosts: Host<typeof kinds>[] = [];

  function run(name: keyof typeof ROLES, line: string, terminal: FakeTerminalOptions = {}): Promise<CommandResult> {
    const connection = ['--url', peers[0] ?? '', '--token-file', join(directory, name)];
    return runCommand(['groups', ...line.split(' '), ...connection], terminal);
  }

  async function fetchStatus(name: keyof typeof ROLES): Promise<GroupsStatus> {
    const headers = { authorization: `Bearer ${tokenOf(name)}` };
    // Safe: the host serializes this type.
    return (await (await fetch(`http://${peers[0]}/raft/groups`, { headers })).json()) as GroupsStatus;
  }

  before(async () => {
    peers = await freeAddresses(2);
    const credentials = Object.entries(ROLES).map(([name, role]) => [name, { role, token: tokenOf(name) }] as const);
    for (const [name, { token }] of credentials) {
      writeFileSync(join(directory, name), token);
    }
    hosts = await Promise.all(
      peers.map((address, index) =>
        startHost({
          id: index + 1,
          address,
          peers,
          directory: join(directory, `host-${index + 1}`),
          authToken: tokenOf('cluster'),
          credentials: Object.fromEntries(credentials),
          authorize: ({ name }, { group }) => name !== 'alice' || (group?.key ?? name) === name,
          logger: SILENT,
          replicationFactor: 1,
          kinds,
        }),
      ),
    );
    for (const [kind, key] of [
      ['filed', 'bob'],
      ['counter', 'alice'],
      ['counter', 'carol'],
    ] as const) {
      await hosts[0]?.group(kind, key).propose(1, { timeoutMs: 60_000 });
    }
  });

  after(() => Promise.all(hosts.map((host) => host.shutdown())));

  test('status shows the hosts, and counts the files of a group in its size', async () => {
    const { code, output } = await run('operator', 'status');
    assert.equal(code, 0);
    assert.match(output, /^\w+: 3 groups on 2 hosts, as seen by host \d\n/);
    assert.match(output, /^cluster version \d+$/m);
    assert.match(
      output,
      /\n {2}host +address +zone +catalogue +state +replicas +awake +leaders +calls\/s +size\n {2}1 +127/,
    );
    assert.match(output, /\nLargest groups\n {2}filed\/bob +100\.\d KiB\n/);
  });

  test('list continues where --limit has ended it', async () => {
    const first = JSON.parse((await run('operator', 'list --limit 2 --json')).output);
    assert.equal(first.groups.length, 2);
    assert.match((await run('operator', `list --after ${first.next}`)).output, /hosts\n +\d+ +counter\/carol +\d\n$/);
  });

  test('a caller sees only the keys that authorize allows, and the role monitor sees none', async () => {
    for (const line of ['list', 'status']) {
      const { output } = await run('alice', line);
      assert.match(output, /counter\/alice/);
      assert.doesNotMatch(output, /bob|carol/);
      assert.equal(JSON.parse((await run('prometheus', `${line} --json`)).output).error.code, 'PERMISSION_DENIED');
    }
    assert.deepEqual(
      (await fetchStatus('alice')).groups?.largest.map(({ key }) => key),
      ['alice'],
    );
    const { groupCount, groups } = await fetchStatus('prometheus');
    assert.deepEqual([groupCount, groups], [3, null]);
  });

  test('delete needs a confirmation and the role write, and locate then fails', async () => {
    assert.equal((await run('operator', 'delete counter carol')).code, 64);
    assert.equal((await run('operator', 'delete counter carol', { input: 'no\n' })).code, 1);
    assert.equal((await run('alice', 'delete counter alice --yes')).code, 1);
    assert.equal((await run('operator', 'locate counter carol')).output, `${hosts[0]?.locate('counter', 'carol')}\n`);
    const { output } = await run('operator', 'delete counter carol', { input: 'yes\n' });
    assert.equal(output, 'counter/carol was deleted\n');
    for (const line of ['locate counter carol --json', 'delete counter carol --yes --json']) {
      assert.equal(JSON.parse((await run('operator', line)).output).error.code, 'NO_GROUP');
    }
  });

  test('replace-state needs the role admin, and a group or --all', async () => {
    const denied = await run('alice', 'replace-state counter alice --from 1 --json');
    assert.equal(JSON.parse(denied.output).error.code, 'PERMISSION_DENIED');
    assert.equal((await run('operator', 'replace-state')).code, 64);
    assert.equal((await run('operator', 'replace-state --all')).output, 'no states differ\n');
    assert.match((await run('operator', 'replace-state counter alice')).errors, /no difference .* is known/);
  });

  test('drain needs the role admin, empties a host and keeps the data, and undrain ends it', async () => {
    assert.equal(JSON.parse((await run('alice', 'drain --id 1 --json')).output).error.code, 'PERMISSION_DENIED');
    assert.match((await run('operator', 'drain --id 9')).errors, /there is no host 9/);
    assert.equal((await run('operator', 'drain --id 1')).output, 'host 1 has no replicas\n');
    assert.match((await run('operator', 'status')).output, /\n {2}1 .* drained +0 /);
    assert.match((await run('operator', 'remove --id 2')).errors, /cannot drain host 2.*add a host first/);
    assert.equal((await run('operator', 'undrain --id 1')).code, 0);
    assert.equal(await hosts[0]?.group('counter', 'alice').propose(1, { timeoutMs: 60_000 }), 1);
  });

  test('query reads and watches a group that authorize permits', async () => {
    const { output } = await run('alice', 'query counter alice --raw "n"');
    assert.deepEqual(JSON.parse(output), { $Map: [['n', 0]] });
    for (const mode of ['--json', '--watch']) {
      assert.match((await run('alice', `query counter carol --raw "n" ${mode}`)).errors, /authorize hook denied/);
    }
  });

  test('backup and restore need the role admin, and name the groups that fail', async () => {
    const backup = join(directory, 'backup');
    assert.match((await run('alice', `backup ${backup} counter alice`)).errors, /admin/);
    assert.match(
      (await run('operator', `backup ${backup}`)).output,
      /^backed up \d groups, .*within each group only.*no timer fell due/s,
    );
    assert.match((await run('alice', `restore ${backup} counter alice --replace`)).errors, /admin/);
    assert.equal((await run('operator', `restore ${backup} counter alice --to-key copy`)).output, 'restored 1 group\n');
    assert.equal((await run('operator', 'delete counter copy --yes')).code, 0);
    for (const words of ['--force', '--replace', 'counter --replace', 'counter alice copy --replace']) {
      assert.equal((await run('operator', `restore ${backup} ${words}`)).code, 64);
    }
    const existing = await run('operator', `restore ${backup}`);
    assert.equal(existing.code, 1);
    assert.match(existing.output, /groups could not be restored:\n.*counter\/"alice" exists/s);
    assert.match(existing.output, /None is missing.*To restore all, use a new cluster/);
    assert.equal(existing.errors, '');
    for (const name of ['filed bob', 'counter alice']) {
      assert.equal((await run('operator', `delete ${name} --yes`)).code, 0);
    }
    const intact = readFileSync(join(backup, '0.snapshot'));
    writeFileSync(join(backup, '0.snapshot'), 'corrupt');
    const corrupt = await run('operator', `restore ${backup}`);
    assert.equal(corrupt.code, 2);
    assert.match(corrupt.output, /^1 of \d groups could not be restored:\n.*does not match its size and checksum/);
    assert.match(corrupt.errors, /pauses the timers and effects of all groups.*counter, filed/s);
    assert.match(corrupt.output, /may stay paused.*repeat the restore. If it cannot succeed, run .*abandon-restore/);
    const paused = await run('operator', 'status --check');
    assert.equal(paused.code, 1);
    assert.match(paused.output, /a restore pauses .*repeat it. If it cannot succeed, run .* abandon-restore/s);
    writeFileSync(join(backup, '0.snapshot'), intact);
    assert.equal((await run('operator', `restore ${backup} filed bob`)).code, 0);
    assert.match((await run('alice', 'abandon-restore')).errors, /admin/);
    assert.equal((await run('operator', 'abandon-restore')).code, 0);
    assert.equal((await fetchStatus('operator')).restore, null);
  });

  test('restore names the missing groups, and takes several keys', async () => {
    const [backup, keys] = [join(directory, 'several'), ['carol', 'dave']];
    const limit = { timeoutMs: 60_000 };
    const deleteBoth = () => Promise.all(keys.map((key) => hosts[0]?.delete('counter', key, limit)));
    for (const key of keys) {
      await hosts[0]?.group('counter', key).propose(1, limit);
    }
    assert.equal((await run('operator', `backup ${backup} counter`)).code, 0);
    await deleteBoth();
    const { missing } = JSON.parse((await run('operator', `restore ${backup} --json`)).output);
    assert.deepEqual(
      missing,
      keys.map((key) => ({ kind: 'counter', key })),
    );
    assert.equal((await run('operator', `restore ${backup} counter carol dave --to-key copy`)).code, 64);
    const { output, errors } = await run('operator', `restore ${backup} counter carol dave`);
    assert.equal(output, 'restored 2 groups\n');
    assert.match(errors, /these kinds: counter\.\nIf it is interrupted/);
    await deleteBoth();
  });

  test('inspect --state prints a backup of the groups, or of the replica on one host', async () => {
    const [all, one] = [join(directory, 'inspected'), join(directory, 'inspected-replica')];
    const host = peers.indexOf(hosts[0]?.locate('counter', 'alice')?.[0] ?? '') + 1;
    assert.equal((await run('operator', `backup ${all}`)).code, 0);
    assert.equal((await run('operator', `backup ${one} counter alice --host ${host}`)).code, 0);
    assert.equal((await run('operator', `backup ${one}-missing counter alice --host ${3 - host}`)).code, 1);
    const row = '{"group":{"kind":"counter","key":"alice"},"path":["n"],"value":0}';
    const { code, output, errors } = await runCommand(['inspect', '--state', all]);
    assert.deepEqual([code, output.split('\n')[1]], [0, row]);
    assert.match(errors, /^counter\/alice: the state after entry .*\nfiled\/bob: /);
    assert.equal((await runCommand(['inspect', '--state', one])).output.split('\n')[1], row);
  });

  test("inspect --state and --skip-entry point to the backups of groups for a host's directory", async () => {
    const path = join(directory, 'host-1');
    assert.match((await runCommand(['inspect', '--state', path])).errors, /groups backup/);
    const { errors } = await runCommand(['recover-quorum', path, '--id', '1', '--skip-entry', '5', '--dry-run']);
    assert.match(errors, /groups restore/);
  });

  test('add admits a host, and remove takes it out again', async () => {
    const [address = ''] = await freeAddresses(1);
    const options = { id: 3, address, peers: [...peers, address], authToken: tokenOf('cluster'), logger: SILENT };
    const starting = startHost({ ...options, directory: join(directory, 'host-3'), replicationFactor: 1, kinds });
    const isListening = () => fetch(`http://${address}/livez`).then(Boolean, () => false);
    while (!(await isListening())) {
      await Promise.race([starting, setImmediate()]);
    }
    const { output, errors } = await run('operator', `add --id 3 --address ${address}`);
    assert.equal(output, 'host 3 was added\n', errors);
    hosts.push(await starting);
    assert.equal((await run('operator', 'remove --id 3')).output, 'host 3 was removed\n');
  });

  test('upgrade needs the role admin, and reports the number of groups', async () => {
    assert.equal((await run('alice', 'upgrade')).code, 1);
    const { code, output } = await run('operator', 'upgrade --rate 10');
    assert.deepEqual([code, output], [0, 'upgraded 0 groups\n']);
  });

  test('status --check fails while a host is down', async () => {
    await hosts[1]?.shutdown();
    const { code, output } = await run('operator', 'status --check');
    assert.equal(code, 1);
    assert.match(output, /\n {2}2 .* unreachable.* \? +\? +\? +\?\n/);
  });
});

test('status shows the versions during a release, and upgrade shows its progress', async (t) => {
  const directory = temporaryDirectory();
  const [authToken, tokenFile] = ['the-long-secret-of-the-cluster', join(directory, 'token')];
  writeFileSync(tokenFile, authToken);
  const peers = await freeAddresses(2);
  const hosts = new Map<number, Host>();
  t.after(() => Promise.all([...hosts.values()].map((host) => host.shutdown())));
  const deploy = async (id: number, max: number) => {
    await hosts.get(id)?.shutdown();
    const host = await startHost({
      id,
      address: peers[id - 1] ?? '',
      peers,
      directory: join(directory, `host-${id}`),
      authToken,
      logger: SILENT,
      replicationFactor: 1,
      hibernateAfterMs: 100,
      kinds: { cart: memoryKind({ versions: { min: 1, max }, initialState: () => ({}), apply: (_, n: number) => n }) },
    });
    hosts.set(id, host);
    return host;
  };
  const connection = ['--url', peers[0] ?? '', '--token-file', tokenFile];
  const run = (line: string) => runCommand(['groups', ...line.split(' '), ...connection]);
  const untilStatus = async (pattern: RegExp): Promise<void> => {
    while (!pattern.test((await run('status')).output)) {
      await setTimeout(100, undefined, { signal: t.signal });
    }
  };

  const [first] = await Promise.all([deploy(1, 1), deploy(2, 1)]);
  // All groups are then on host 1, so no move wakes one of them.
  await first.drain(2);
  // The bar appears for more than 100 groups.
  const groups = Array.from({ length: 101 }, (_, key) => first.group('cart', String(key)));
  await Promise.all(groups.map((group) => group.propose(1, { timeoutMs: 60_000 })));
  assert.doesNotMatch((await run('status')).output, /(?<!cluster )version/);
  await deploy(2, 2);
  await untilStatus(/\nThe kind cart uses version 1; hosts without a newer one: 1\n/);
  await deploy(1, 2);
  await untilStatus(
    /\nThe kind cart uses version 2\nGroups on old versions: 101; run zlayer-consensus groups upgrade\n/,
  );
  const { output, errors } = await run('upgrade --rate 1000');
  assert.equal(output, 'upgraded 101 groups\n');
  assert.match(errors, /upgrade \[.*\] \d+ % of 101 groups/);
  await untilStatus(/\nThe kind cart uses version 2\n(?!Groups on old)/);
});

test('groups status --check fails while a host has a health warning', async (t) => {
  const peers = await freeAddresses(1);
  const [address = ''] = peers;
  const host = await startHost({ id: 1, address, peers, directory: null, logger: SILENT, kinds });
  t.after(() => host.shutdown());
  const check = (): Promise<CommandResult> => runCommand(['groups', 'status', '--check', '--url', address]);
  const { health } = handleOf(Object(host.node));
  health.state('CERTIFICATE_EXPIRING', 'tomorrow');
  await until(async () => /^healthy: .*node 1 reports CERTIFICATE_EXPIRING/s.test((await check()).output));
  assert.equal((await check()).code, 1);
  health.withdraw('CERTIFICATE_EXPIRING');
  await until(async () => (await check()).code === 0);
});

test('a key is quoted if a terminal would interpret or hide a part of it', () => {
  const keys = ['müller@example.com', 'a b', 'a\n\u009b\u202e'];
  assert.deepEqual(
    keys.map((key) => escapeControls(formatName({ kind: 'k', key }))),
    ['k/müller@example.com', 'k/"a b"', 'k/"a\\n\\u009b\\u202e"'],
  );
});

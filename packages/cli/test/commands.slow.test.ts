import assert from 'node:assert/strict';
import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { describe, type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { backUpNode } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { compact, contentOf, Workspace, write } from '../../consensus/test/offline/durable-cluster.ts';
import { addressOf, SILENT } from '../../consensus/test/support/cluster.ts';
import { InterruptedError, runCli } from '../src/run-cli.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

async function prepareStopped(workspace: Workspace): Promise<string> {
  const running = await workspace.single(10);
  await compact(running.node);
  await write(running.node, 5);
  await workspace.stop(running);
  return workspace.directory(1);
}

describe('inspect', () => {
  test('shows the directory of a running node as text and as JSON', async (t) => {
    const workspace = await Workspace.prepare(t);
    const { node } = await workspace.single(12);
    const { instanceId, clusterId } = node.metrics();
    const { code, stdout, stderr } = await runProgram(['inspect', workspace.directory(1), '--payloads']);
    assert.deepEqual([code, stderr], [0, '']);
    for (const part of [
      `${workspace.directory(1)} (in use: this is a point-in-time view)`,
      `  cluster   'test', ID ${clusterId}`,
      'Log: 14 entries',
      '  committed  1:14',
      `  1     voter  n1:1     ${instanceId}`,
      'Snapshots: none',
      'Entries 5 to 14 (of 1 to 14; select others with --from, --to, --limit)',
      "{ key: 'k', value: 12 }",
    ]) {
      assert.ok(stdout.includes(part), `${part}\n${stdout}`);
    }
    const json = JSON.parse((await runProgram(['inspect', workspace.directory(1), '--json', '--limit', '1'])).stdout);
    assert.deepEqual([json.identity.instanceId, json.isInUse, json.entries.length], [instanceId, true, 1]);
    assert.deepEqual(json.membership.effective.membership.nodes, [
      { id: 1, addr: addressOf(1), instanceId, metadata: null },
    ]);
    assert.equal('payload' in json.entries[0], false);
  });

  test('includes payloads and snapshots in the JSON output', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const { output } = await runCommand(['inspect', directory, '--from', '13', '--to', '14', '--payloads', '--json']);
    const { entries, snapshots } = JSON.parse(output);
    assert.deepEqual(
      entries.map((entry: { logId: { index: number } }) => entry.logId.index),
      [13, 14],
    );
    assert.match(entries[0].payload, /^01[0-9a-f]+$/);
    assert.equal(entries[0].text, "{ key: 'k', value: 1 }");
    assert.equal(snapshots[0].snapshot.meta.lastLogId.index, 12);
  });

  test('shows and checks a backup', async (t) => {
    const workspace = await Workspace.prepare(t);
    const file = workspace.at('backup');
    await backUpNode((await workspace.single(15)).node, { file });
    for (const args of [
      ['inspect', file],
      ['verify', file],
    ]) {
      const { code, output, errors } = await runCommand(args);
      assert.equal(code, 0, errors);
      assert.match(output, /intact\n.*last entry {2}1:17, written .*Members at 0:1/s);
    }
    assert.equal((await runCommand(['inspect', file, '--from', '3'])).code, 64);
    const bytes = await readFile(file);
    await writeFile(file, bytes.subarray(0, -3));
    const { code, errors } = await runCommand(['verify', file]);
    assert.equal(code, 2);
    assert.match(errors, /is corrupt at byte/);
  });
});

describe('verify', () => {
  test('exits 0 for intact data, and 2 with a list of issues for corrupt data', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const intact = await runProgram(['verify', directory]);
    assert.deepEqual(intact, {
      code: 0,
      signal: null,
      stdout: `${directory} is intact\nverified: 5 entries, 1 snapshot\nnext start: restore the snapshot at 1:12, then apply entries 13 to 17\n`,
      stderr: '',
    });
    await workspace.removeSnapshots(directory);
    const corrupt = await runProgram(['verify', directory]);
    assert.equal(corrupt.code, 2);
    assert.match(
      corrupt.stdout,
      /is CORRUPT\n.*\nCORRUPT {2}.*\/log, index 1: entries 1 to 12 were purged.*\nnext start: FAILS; put/,
    );
    const json = JSON.parse((await runProgram(['verify', directory, '--json'])).stdout);
    assert.deepEqual([json.isIntact, json.issues[0].index], [false, 1]);
  });
});

/** Starts a cluster over HTTP. Each node comes with the options that reach it. */
async function startServing(t: TestContext, count: number) {
  const shutdowns: (() => Promise<void>)[] = [];
  t.after(() => Promise.all(shutdowns.map((shutdown) => shutdown())));
  const workspace = await Workspace.prepare(t);
  const [peers, authToken] = [await freeAddresses(count), 'a-token-for-the-backup-tests'];
  await writeFile(workspace.at('token'), authToken);
  const members = await Promise.all(
    peers.map(async (address, i) => {
      const directory = workspace.directory(i + 1);
      const state = { initialState: (): string[] => [], apply: (items: string[], item: string) => items.push(item) };
      const node = await startNode({ id: i + 1, address, peers, directory, authToken, logger: SILENT, ...state });
      shutdowns.push(() => node.shutdown());
      await node.propose('first');
      return { node, directory, connection: ['--url', address, '--token-file', workspace.at('token')] };
    }),
  );
  const withState = (state: string) => members.find(({ node }) => node.metrics().state === state) ?? assert.fail();
  return { workspace, withState };
}

describe('backup and restore', () => {
  test('include the newest write on a follower, and delete nothing unless the backup is current', async (t) => {
    const { workspace, withState } = await startServing(t, 2);
    const [leader, follower] = [withState('leader'), withState('follower')];
    const [folder, old] = [workspace.at('backups'), 'backup-20200101T000000Z'];
    await mkdir(folder);
    await writeFile(`${folder}/${old}`, 'old');
    const backup = ['backup', '--into', folder, '--keep', '1'];
    const assertFails = async (connection: readonly string[], message: RegExp): Promise<void> => {
      const before = await readdir(folder);
      const { code, errors } = await runCommand([...backup, ...connection]);
      assert.match(errors, message);
      assert.deepEqual([code, await readdir(folder)], [1, before]);
    };

    const { logId } = await leader.node.clientWrite('newest');
    const { file, header, removed } = JSON.parse(
      (await runCommand([...backup, ...follower.connection, '--json'])).output,
    );
    assert.deepEqual([header.lastLogId, removed], [logId, [old]]);
    // The next backup would have the same name within this second.
    await rename(file, `${folder}/${old}`);

    follower.node.raft.runtime.health.state('STATE_DIVERGED', 'its state differs');
    await assertFails(follower.connection, /not ready: its state differs/);
  });

  test('fail on a leader that has lost its quorum and is still ready', async (t) => {
    const { workspace, withState } = await startServing(t, 2);
    const { connection } = withState('leader');
    await withState('follower').node.raft.shutdown();
    const { code } = await runCommand(['backup', '--to', workspace.at('backup'), ...connection]);
    assert.equal(code, 1);
    await assert.rejects(readFile(workspace.at('backup')), { code: 'ENOENT' });
  });

  test('print a report', async (t) => {
    const { workspace, withState } = await startServing(t, 1);
    const { connection } = withState('leader');
    const [file, restored] = [workspace.at('backup'), workspace.at('restored')];
    const restore = ['restore', file, '--to', restored, '--id', '4', '--address', 'd:1', '--bump-index', '500'];
    const made = await runCommand(['backup', '--to', file, ...connection]);
    assert.match(made.output, /^Wrote .*backup, \d.*last entry {2}1:3,/s);
    const { code, stdout } = await runProgram(restore);
    assert.equal(code, 0);
    assert.match(stdout, /^Created .*restored\n {2}node .* 4 at d:1, the only voter\n.*bumped to 500 .*start node 4/s);
    const [, written] = /written (.*)/.exec(made.output) ?? [];
    assert.match(stdout, new RegExp(`data as of +${written}; later writes are not restored`));
    const { output } = await runCommand(['inspect', restored]);
    assert.match(output, /Members since 2:4, committed\n.*\n {2}4 {5}voter {2}d:1 /);
    assert.equal((await runCommand(restore)).code, 1);
  });

  test('leave no file behind when a backup is interrupted', async (t) => {
    const { workspace, withState } = await startServing(t, 1);
    const { node, connection } = withState('leader');
    // Enough data for a progress bar, whose first output triggers the interruption.
    for (let i = 0; i < 70; i++) {
      await node.propose('x'.repeat(1024 * 1024));
    }
    await node.raft.trigger().snapshot();
    const controller = new AbortController();
    const terminal = fakeTerminal({ input: '', onError: () => controller.abort(new InterruptedError('SIGINT')) });
    const backup = ['backup', '--to', workspace.at('backup'), ...connection];
    const code = await runCli(backup, { terminal, signal: controller.signal });
    assert.equal(code, 130);
    assert.match(terminal.errors(), /receive \[.*\] \d+ % of \d.*interrupted by SIGINT/s);
    assert.deepEqual(await readdir(workspace.path), ['node-1', 'token']);

    // A real signal may arrive too late, in which case the backup must be complete.
    const outcome = await runProgram(backup, (child) => {
      child.stderr.once('data', () => child.kill('SIGINT'));
    });
    const names = (await readdir(workspace.path)).sort();
    assert.deepEqual(
      [outcome.code, names],
      outcome.code === 130 ? [130, ['node-1', 'token']] : [0, ['backup', 'node-1', 'token']],
    );
  });

  test('exit with 143 after SIGTERM', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const terminal = fakeTerminal();
    const signal = AbortSignal.abort(new InterruptedError('SIGTERM'));
    assert.equal(await runCli(['verify', directory, '--json'], { terminal, signal }), 143);
    assert.match(JSON.parse(terminal.output()).error.message, /SIGTERM/);
  });
});

describe('recover-quorum', () => {
  test('proceeds only if the user types the cluster name', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    await write(all[0].node, 5);
    for (const running of all) {
      await workspace.stop(running);
    }
    const directory = workspace.directory(2);
    const command = ['recover-quorum', directory, '--id', '2'];
    const before = await contentOf(directory);
    const dry = await runProgram([...command, '--dry-run']);
    assert.equal(dry.code, 0);
    assert.match(
      dry.stdout,
      /^Would make node 2 .*not assigned yet\n\n- Lost: writes that nodes 1 and 3 acknowledged/s,
    );
    assert.equal((await runProgram(command)).code, 64);
    const declined = await runCommand(command, { input: 'yes\n' });
    assert.equal(declined.code, 1);
    assert.match(declined.errors, /^Would make node 2 .*Type the cluster name, test, to continue: $/s);
    assert.match(declined.output, /^Nothing was changed/);
    assert.equal((await runCommand(command, { input: '' })).code, 1, 'end of input declines');
    assert.deepEqual(await contentOf(directory), before);
    const done = await runCommand([...command, '--json'], { input: ' test \n' });
    const { outcome, plan } = JSON.parse(done.output);
    assert.deepEqual([done.code, outcome, plan.after.membership.configs], [0, 'done', [[2]]]);
    const { output } = await runCommand(['inspect', directory]);
    assert.match(output, /recovered {2}\d+.* from cluster ID .*voter {2}n2:1/s);
  });

  test('prints the request that --skip-entry discards', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(3);
    const { term, index } = running.node.metrics().lastApplied;
    await workspace.stop(running);
    await workspace.removeSnapshots(workspace.directory(1));
    const command = ['recover-quorum', workspace.directory(1), '--id', '1', '--yes', '--skip-entry'];
    const { code, stdout } = await runProgram([...command, String(index)]);
    assert.equal(code, 0);
    const text = stdout.replaceAll(/\s+/g, ' ');
    assert.match(text, new RegExp(`- Discarded: the request in entry ${term}:${index}, .*{ key: 'k', value: 3 }`));
    assert.match(text, /no proof.*see a restart fail.*link it as state\//);
    assert.doesNotMatch(text, /- (Lost|Excluded):/);
    const again = await runProgram([...command, String(index + 1)]);
    assert.equal(again.code, 1);
    assert.match(again.stderr, /it is a membership entry, not a request/);
  });

  test('does not prompt with --yes, and rejects a directory that is in use', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    const command = ['recover-quorum', workspace.directory(1), '--id', '1', '--yes', '--address', 'new:1'];
    const rejected = await runProgram(command);
    assert.equal(rejected.code, 1);
    assert.match(rejected.stderr, /is in use by another process/);
    for (const running of all) {
      await workspace.stop(running);
    }
    const { code, stdout } = await runProgram(command);
    assert.equal(code, 0);
    assert.match(stdout, /^Made node 1 .*address {5}n1:1 {5}new:1/s);
  });
});

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { NodeProcess } from '../../support/node-process.ts';
import { until } from '../../support/until.ts';

const DEMO = 'examples/kv/demo.ts';
const STAY = ['--stay', '--keys', '100'];

/** Resolves with the lines that the demo has printed, once it has a leader. */
async function whenLeading(demo: NodeProcess): Promise<string[]> {
  await demo.nextLine(/leads in term/);
  return demo.stdout.split('\n');
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** Resolves with the lines that the demo has printed, once it has exited with 0. */
async function runToTheEnd(t: TestContext, args: readonly string[]): Promise<string[]> {
  const demo = new NodeProcess(t, [DEMO, ...args]);
  assert.deepEqual(await demo.exit, [0, null], demo.stdout + demo.stderr);
  return demo.stdout.trimEnd().split('\n');
}

function checkDashboardOutlivesLeader(lines: readonly string[]): void {
  const idIn = (pattern: RegExp): string => pattern.exec(lines.join('\n'))?.[1] ?? assert.fail(String(pattern));
  assert.notEqual(idIn(/^dashboard of node (\d)/m), idIn(/^kill -9 .*?node (\d)/m));
}

/** Interrupts the demo as Ctrl-C does. */
async function interrupt(demo: NodeProcess): Promise<void> {
  assert.deepEqual(await demo.kill('SIGINT'), [0, null], demo.stderr);
}

test('the demo loses no acknowledged write when nodes are killed and restarted, in turn and all at once', {
  timeout: 120_000,
}, async (t) => {
  const lines = await runToTheEnd(t, []);
  checkDashboardOutlivesLeader(lines);
  const [directory = ''] = /(?<=data in )\S+/.exec(lines[0] ?? '') ?? [];
  assert.equal(lines.filter((line) => line.startsWith('kill -9 node')).length, 3);
  assert.equal(lines.filter((line) => /^node \d is back with its data/.test(line)).length, 3);
  assert.ok(lines.some((line) => line.startsWith('kill -9 all three nodes at once')));
  assert.match(lines.at(-2) ?? '', /^reading all 2000 keys/);
  assert.match(lines.at(-1) ?? '', /^ok: every acknowledged write is on every node/);
  assert.ok(directory !== '' && !existsSync(directory), 'what it wrote is removed');
});

test('the demo in memory loses no acknowledged write when the leader is killed and replaced', {
  timeout: 60_000,
}, async (t) => {
  const lines = await runToTheEnd(t, ['--memory']);
  checkDashboardOutlivesLeader(lines);
  assert.ok(lines.some((line) => /longest pause between two acknowledged writes was \d+ ms/.test(line)));
  assert.match(lines.at(-1) ?? '', /^ok: every acknowledged write is on every node/);
});

test('the demo stays up, restarts a killed node, stops its processes on SIGINT, and continues with its data', {
  timeout: 60_000,
}, async (t) => {
  const data = await mkdtemp(join(tmpdir(), 'zlayer-demo-test-'));
  const demo = new NodeProcess(t, [DEMO, ...STAY, '--data', data]);
  const lines = await whenLeading(demo);
  const pids = lines.flatMap((line) => / {2}pid (\d+)/.exec(line)?.[1] ?? []).map(Number);
  assert.equal(pids.length, 3);
  for (const command of [/curl -X PUT http/, /curl http/, /kill -9 \d+/]) {
    assert.ok(
      lines.some((line) => command.test(line)),
      String(command),
    );
  }
  assert.deepEqual(pids.map(isRunning), [true, true, true]);
  const [url = ''] = /http:\S+/.exec(lines.find((line) => line.includes('curl -X PUT')) ?? '') ?? [];
  await fetch(url, { method: 'PUT', body: '"world"' });
  const [dashboard = ''] = /http:\S+\/raft\/ui/.exec(demo.stdout) ?? [];
  assert.match(await (await fetch(dashboard)).text(), /<html/);
  const clock = async (): Promise<string> => await (await fetch(url.replace('hello', 'clock'))).text();
  const seen = new Set<string>();
  await until(async () => seen.add(await clock()).size > 2, 'further writes');
  process.kill(Number(pids[0]), 'SIGKILL');
  pids[0] = Number((await demo.nextLine(/ {2}node 1 is back with its data/)).split(' ').at(-1));
  await interrupt(demo);
  assert.deepEqual(pids.map(isRunning), [false, false, false]);

  const again = new NodeProcess(t, [DEMO, ...STAY, '--data', data]);
  await whenLeading(again);
  const answer = (await (await fetch(url)).json()) as { readonly value: unknown };
  assert.equal(answer.value, 'world');
  await interrupt(again);
  await rm(data, { recursive: true });
});

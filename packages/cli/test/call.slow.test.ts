import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { runCli } from '../src/run-cli.ts';
import { startAppCluster } from './app-cluster.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';
import { startTableCluster } from './table-cluster.ts';

const HOUR_MS = 3_600_000;

function eachLine(command: string, text: string): string[] {
  const file = join(temporaryDirectory(), 'lines.jsonl');
  writeFileSync(file, text);
  return ['call', command, '--each-line', file];
}

const order = (id: number, email = 'a'): string => JSON.stringify({ tenant: 't', id, email });

test('one call prints its result, its rejection or its error, and a key applies it once', async (t) => {
  const { node, run } = await startTableCluster(t);
  assert.deepEqual(await run(['call', 'add', order(7)]), { code: 0, output: '7\n', errors: '' });
  const rejected = await run(['call', 'add', order(8, ''), '--json']);
  assert.deepEqual([rejected.code, JSON.parse(rejected.output).error.rejection], [1, { code: 'NO_EMAIL' }]);
  assert.match((await run(['call', 'add', order(7)])).errors, /^zlayer-consensus call: .*another row has/);
  assert.match((await run(['call', 'ad'])).errors, /^zlayer.*no command 'ad'; the commands are: add, log/);
  const keyed = ['call', 'log', '{"$bigint":"1"}', '--idempotency-key', 'k'];
  assert.equal((await run(keyed)).errors, '');
  assert.match((await run(keyed)).errors, /outcome of an earlier call/);
  assert.match((await run(keyed.with(2, '2'))).errors, /already used with a different input/);
  await run(['call', 'log', '3']);
  await run(['call', 'log', '3']);
  assert.deepEqual(await node.queries.logged(), [1n, 3, 3]);
});

test('identical lines are separate calls, and an edited file applies only its new lines', async (t) => {
  const { node, run } = await startTableCluster(t);
  const first = await run(eachLine('log', '\ufeff"a"\r\n\r\n"a"\r\n{"x":1,"y":2}\r\n'));
  assert.match(first.errors, /^3 lines: 3 applied, 0 skipped as applied before, 0 failed\nRepeating .* is safe until/);
  const edited = '"new"\n{ "y": 2, "x": 1 }\n"a"\n"a"\n"a"';
  assert.match((await run(eachLine('log', edited))).errors, /2 applied, 3 skipped/);
  assert.match((await run(['call', 'log', '--each-line', '-'], 'admin', edited)).errors, /0 applied, 5 skipped/);
  assert.match((await run([...eachLine('log', '"a"'), '--idempotency-key', 'second'])).errors, /1 applied/);
  assert.deepEqual(await node.queries.logged(), ['a', 'a', { x: 1, y: 2 }, 'new', 'a', 'a']);
});

test('an interrupted import through a follower resumes, in the order of the file', async (t) => {
  const { root, node, run } = await startTableCluster(t, { count: 3 });
  const values = Array.from({ length: 1200 }, (_, index) => index % 700);
  const args = eachLine('log', values.join('\n'));
  const controller = new AbortController();
  const terminal = fakeTerminal();
  const connection = ['--url', node.address, '--token-file', join(root, 'admin')];
  const running = runCli([...args, ...connection], { terminal, signal: controller.signal });
  for await (const logged of node.queries.logged.watch()) {
    if (logged.length > 0) {
      break;
    }
  }
  controller.abort(new Error('interrupted'));
  assert.equal(await running, 1);
  assert.match(terminal.errors(), /call \[.*% of 1,200 lines.*not sent or not confirmed\nRepeating/s);
  assert.equal((await run(args)).code, 0);
  assert.deepEqual(await node.queries.logged(), values);
});

test('the lines that fail are printed, and the others are applied unless --stop-on-error', async (t) => {
  const { run } = await startTableCluster(t);
  const args = eachLine('add', [order(1), '', order(2, ''), order(1), order(3)].join('\n'));
  assert.match((await run([...args, '--stop-on-error'])).errors, /1 applied, 0 skipped.*1 failed, 2 not sent/);
  const { code, output, errors } = await run(args);
  const [rejected, thrown] = output
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  assert.deepEqual([code, rejected.line, rejected.error], [1, 3, { code: 'NO_EMAIL' }]);
  assert.deepEqual([thrown.line, thrown.failure.code], [4, 'APPLY_FAILED']);
  assert.match(errors, /1 applied, 1 skipped as applied before, 2 failed.*keeps its outcome/s);
});

test('a bad file, or one with more lines than maxKeys, calls nothing', async (t) => {
  const { node, run } = await startTableCluster(t, { maxKeys: 2 });
  assert.match((await run(eachLine('log', '1\n\n{"a":'))).errors, /line 3: .*No command was called/);
  assert.match((await run(eachLine('log', `1\n"${'x'.repeat(2 ** 25)}"`))).errors, /line 2 exceeds/);
  assert.match((await run(eachLine('log', '1\n2\n3'))).errors, /keeps 2 keys \(maxKeys\).*--no-keys/);
  assert.deepEqual(await node.queries.logged(), []);
  assert.equal((await run(eachLine('log', `1\n"${'x'.repeat(500_000)}"`))).code, 0);
  const { errors } = await run([...eachLine('log', '1\n2\n3'), '--no-keys']);
  assert.equal(errors, '3 lines: 3 applied, 0 skipped as applied before, 0 failed\n');
});

test('the time until which a repetition is safe is that of the oldest key', async (t) => {
  const untilOf = ({ output }: { output: string }): number => JSON.parse(output).keysKeptUntilMs;
  const hoursTo = (timeMs: number): number => Math.round((timeMs - Date.now()) / HOUR_MS);
  const { run, upgrade } = await startTableCluster(t, { keyRetentionMs: 5 * HOUR_MS });
  assert.equal(hoursTo(untilOf(await run([...eachLine('log', '1'), '--json']))), 5);
  await (await upgrade({})).queries.logged();
  assert.equal(hoursTo(untilOf(await run([...eachLine('log', '1\n2'), '--json']))), 5);
  assert.equal(hoursTo(untilOf(await run([...eachLine('log', '3'), '--json']))), 24);
  const { as } = await startAppCluster(t, 1);
  assert.equal(hoursTo(untilOf(await runCommand([...eachLine('put', '["a",1]'), '--json', ...as('operator')]))), 1);
});

test('authorize sees each call as a proposal too', async (t) => {
  const { node, run } = await startTableCluster(t, {
    authorize: (_identity, { method, argument }) => method !== 'propose' || Object(argument).input !== 'denied',
  });
  assert.match((await run(eachLine('log', '"a"\n"denied"'))).errors, /may not call propose/);
  assert.equal((await run(['call', 'log', '"b"'])).code, 0);
  assert.deepEqual(await node.queries.logged(), ['b']);
});

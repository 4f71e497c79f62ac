import assert from 'node:assert/strict';
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import {
  history,
  historyApplied,
  historyState,
  machineIn,
  makeDirectory,
  namesIn,
  openMachine,
  stateOf,
  take,
} from './state-kit.ts';

const PROGRAM = new URL('state-child.ts', import.meta.url);

/** Resolves with the output lines of a child, once it has exited. */
async function linesOf(child: NodeProcess): Promise<string[]> {
  await child.exit;
  return child.stdout.split('\n').filter((line) => line !== '');
}

/** The highest index in the lines that start with `word`. */
function greatest(lines: readonly string[], word: string): number {
  const indexes = lines
    .filter((line) => line.startsWith(`${word} `))
    .map((line) => Number(line.slice(word.length + 1)));
  return Math.max(0, ...indexes);
}

/** Asserts that the state is exactly that after some entry, with no leftover files. Resolves with that index. */
async function checkState(directory: string): Promise<number> {
  const machine = machineIn(directory);
  const applied = await machine.open();
  const { index } = applied.lastApplied;
  assert.deepEqual(stateOf(machine), historyState(index));
  if (index > 0) {
    assert.deepEqual(applied, historyApplied(index));
  }
  await machine.close();
  assert.match(namesIn(directory).join(' '), /^state-\d+$/);
  return index;
}

describe('a state on disk after kill -9', () => {
  test('is exactly the state after some entry, and includes everything reported as durable', async (context) => {
    const random = new SeededRandom(11);
    const directory = makeDirectory(context);
    let index = 0;
    for (let kill = 0; kill < 10; kill++) {
      const killAt = random.integer(1, 60);
      const child = new NodeProcess(context, [PROGRAM, 'work', directory, String(random.integer(1, 1e9))]);
      for (let count = 0; count < killAt; count++) {
        await child.nextLine();
      }
      await child.kill();
      const lines = await linesOf(child);
      assert.equal(
        lines.find((line) => line.startsWith('failed')),
        undefined,
      );
      assert.ok(lines.length >= killAt, `${lines.length} of ${killAt} lines`);
      const found = await checkState(directory);
      const [durable, applied] = [greatest(lines, 'durable'), greatest(lines, 'applied')];
      assert.ok(found >= Math.max(index, durable), `at ${found}, but ${index} and ${durable} were on the disk`);
      // The state may include one more call to apply than the child had time to report.
      assert.ok(found <= Math.max(index, applied) + 100, `at ${found}, but only ${applied} was applied`);
      index = found;
    }
    assert.ok(index > 0, 'nothing was ever written');
  });

  test('is either the old or the new state, at every step of a restore', async (context) => {
    const [template, scratch] = [makeDirectory(context), makeDirectory(context)];
    const source = await openMachine(context);
    await source.apply(history(1, 1501));
    const snapshot = join(scratch, 'snapshot');
    writeFileSync(snapshot, Buffer.concat((await take(source)).chunks));
    const old = machineIn(template);
    await old.open();
    await old.apply(history(1, 201));
    await old.close();

    const outcomes: number[] = [];
    for (let step = 1; ; step++) {
      const directory = join(scratch, 'state');
      rmSync(directory, { recursive: true, force: true });
      cpSync(template, directory, { recursive: true });
      const lines = await linesOf(new NodeProcess(context, [PROGRAM, 'restore', directory, snapshot, String(step)]));
      const index = await checkState(directory);
      assert.ok(index === 200 || index === 1500, `at ${index} after step ${step}`);
      if (lines.some((line) => line.startsWith('restored'))) {
        assert.equal(index, 1500, `after step ${step}`);
      }
      outcomes.push(index);
      if (lines.some((line) => line.startsWith('closed'))) {
        break;
      }
    }
    // The outcomes switch once from the old state to the new, with many steps on each side.
    assert.deepEqual(
      outcomes,
      outcomes.toSorted((a, b) => a - b),
    );
    assert.ok(outcomes.filter((index) => index === 200).length > 15, outcomes.join());
    assert.ok(outcomes.filter((index) => index === 1500).length > 3, outcomes.join());
  });
});

describe('a state on a full disk', () => {
  test('fails the apply, keeps what was written, and continues once there is space', async (context) => {
    const directory = makeDirectory(context);
    // A file size limit simulates a full disk.
    const command = ['sh', '-c', 'ulimit -f 8000; exec "$0" "$@"', ...NODE_COMMAND];
    const lines = await linesOf(new NodeProcess(context, [PROGRAM, 'fill', directory], { command }));
    const failed = lines.find((line) => line.startsWith('failed '));
    assert.ok(failed !== undefined, lines.join('\n'));
    const { message, applied, rows } = JSON.parse(failed.slice('failed '.length));
    assert.match(message, /^StorageError: .*state-1: cannot write the state/);
    // The applied state is still readable, although it is not all on disk.
    assert.equal(rows, applied);
    assert.match(lines.at(-1) ?? '', /^closed StorageError: .*cannot write the state/);

    const machine = await openMachine(context, directory);
    const { index } = machine.applied().lastApplied;
    assert.ok(index > 0 && index < applied, `${index} of ${applied} on the disk`);
    assert.equal(Object.keys(stateOf(machine)).length, index);
    await machine.apply(history(index + 1, index + 10));
    await (await machine.snapshot()).close();
  });
});

/**
 * A child process that works on a state until it is killed. It prints one line per event:
 *
 *   state-child.ts work <directory> <seed>                      forever: `applied <index>`, `durable <index>`
 *   state-child.ts restore <directory> <snapshot file> <step>   dies at the step, or prints `restored <steps>`
 *   state-child.ts fill <directory>                             until it fails: `applied <index>`, `failed <error>`
 */
import { readFileSync, writeSync } from 'node:fs';
import fsPromises from 'node:fs/promises';
import { flushCompileCache, syncBuiltinESMExports } from 'node:module';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { LMDB_STATE_CODEC_ID } from '../../src/snapshots/snapshot-format.ts';
import { entry, history, historyApplied, machineIn } from './state-kit.ts';

// Node.js writes the compile cache on exit, but this process is usually killed.
flushCompileCache();

const [mode, directory = '', third = '', fourth = ''] = process.argv.slice(2);

/** Writes synchronously, so that the line is not lost if the process is killed right afterwards. */
function print(line: string): void {
  writeSync(1, `${line}\n`);
}

async function work(seed: number): Promise<void> {
  const random = new SeededRandom(seed);
  const machine = machineIn(directory);
  let { index } = (await machine.open()).lastApplied;
  const save = async (): Promise<void> => {
    const view = await machine.snapshot();
    print(`durable ${view.applied.lastApplied.index}`);
    for await (const _ of view.chunks()) {
      if (random.chance(0.3)) {
        break;
      }
    }
    await view.close();
  };
  for (;;) {
    const toIndex = index + 1 + random.integer(1, 100);
    await machine.apply(history(index + 1, toIndex));
    index = toIndex - 1;
    print(`applied ${index}`);
    const choice = random.next();
    if (choice < 0.2) {
      await save();
    }
    // Not awaited, so that applies continue during the write.
    else if (choice < 0.5) {
      save().catch(fail);
    } else {
      await new Promise((resolve) => setImmediate(resolve));
    }
  }
}

function fail(error: unknown): void {
  print(`failed ${String(error)}`);
  process.exit(1);
}

/** Restores a snapshot and dies at step `dieAt`. There is a step before and after each disk call, and per chunk. */
async function restore(file: string, dieAt: number): Promise<void> {
  let steps = 0;
  const step = (): void => {
    steps += 1;
    if (steps === dieAt) {
      process.kill(process.pid, 'SIGKILL');
    }
  };
  const machine = machineIn(directory);
  await machine.open();
  const names = ['mkdir', 'open', 'readdir', 'rename', 'rm', 'statfs'] as const;
  for (const name of names) {
    // The casts are safe: the wrapper passes its arguments and result through.
    const inner = fsPromises[name] as (...args: unknown[]) => Promise<unknown>;
    const wrapped = async (...args: unknown[]): Promise<unknown> => {
      step();
      const result = await inner(...args);
      step();
      return result;
    };
    Object.assign(fsPromises, { [name]: wrapped });
  }
  syncBuiltinESMExports();
  const bytes = readFileSync(file);
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    for (let start = 0; start < bytes.length; start += 16_384) {
      step();
      yield bytes.subarray(start, start + 16_384);
    }
    step();
  }
  const { lastApplied, lastTimeMs, membership } = historyApplied(1500);
  await machine.restore({ id: 'a', lastLogId: lastApplied, lastTimeMs, membership }, LMDB_STATE_CODEC_ID, chunks());
  print(`restored ${steps}`);
  await machine.close();
  print(`closed ${steps}`);
}

async function fill(): Promise<void> {
  const machine = machineIn(directory);
  let { index } = (await machine.open()).lastApplied;
  try {
    for (;;) {
      index += 1;
      await machine.apply([entry(index, { set: { [`key ${index}`]: 'x'.repeat(1000) } })]);
      if (index % 100 === 0) {
        await new Promise((resolve) => setImmediate(resolve));
      }
    }
  } catch (error) {
    const { lastApplied } = machine.applied();
    const rows = machine.read((transaction) => [...transaction.table('pairs').range()].length);
    print(`failed ${JSON.stringify({ message: String(error), applied: lastApplied.index, rows })}`);
    await machine.close().catch((closing: unknown) => print(`closed ${String(closing)}`));
  }
}

if (mode === 'work') {
  await work(Number(third));
}
if (mode === 'restore') {
  await restore(third, Number(fourth));
}
if (mode === 'fill') {
  await fill();
}

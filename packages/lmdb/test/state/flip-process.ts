/**
 * Opens states with a flipped bit, one after the other: `node flip-process.ts '<task as JSON>'` prints one line of JSON
 * for each. LMDB trusts its pages: the process may die of one, and its parent goes on with the next.
 */
import { cpSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ConsensusError } from '../../../consensus/src/base/errors.ts';
import { messagesOf } from '../../../testing/src/conformance/expect.ts';
import { codec, entry, machineIn, stateOf, untilOnDisk } from './state-kit.ts';

export interface FlipTask {
  /** A directory as `writeSampleState` made it. */
  readonly original: string;
  /** For the damaged copies. */
  readonly scratch: string;
  /** Bits, counted from the start of the file. */
  readonly bits: readonly number[];
}

/**
 * - `detected`: an error of the library says so, when it is opened or read.
 * - `harmless`: everything is there, as it was written, and the state takes more.
 * - `wrong`: something is missing or different, and nothing says so.
 * - `foreign error`: an error that is not one of the library.
 */
export type FlipResult = 'detected' | 'harmless' | 'wrong' | 'foreign error';

export interface FlipReport {
  readonly bit: number;
  readonly result: FlipResult;
  readonly message: string;
}

const ROWS = 260;
const REMOVED = 60;
const GROUP_ROWS = 20;

/** Mostly small, so that there are many leaves and branches. */
function textOf(row: number): string {
  return String(row).repeat(row % 20 === 0 ? 3000 : 100);
}

function rowsFrom(first: number, end: number): Record<string, string> {
  return Object.fromEntries(Array.from({ length: end - first }, (_, at) => [`key ${first + at}`, textOf(first + at)]));
}

/** Rows of every size, some of them removed, so that the file has pages of every kind, free ones too. */
export async function writeSampleState(directory: string): Promise<void> {
  const machine = machineIn(directory);
  await machine.open(codec);
  let index = 0;
  for (let row = 100; row < 100 + ROWS; row += GROUP_ROWS) {
    index += 1;
    await machine.apply([entry(index, { set: rowsFrom(row, row + GROUP_ROWS) })]);
    await untilOnDisk(machine);
  }
  await machine.apply([entry(index + 1, { remove: Object.keys(rowsFrom(100, 100 + REMOVED)) })]);
  await machine.close();
}

async function look(directory: string): Promise<FlipResult> {
  const machine = machineIn(directory);
  try {
    const { lastApplied } = await machine.open(codec);
    const written = rowsFrom(100 + REMOVED, 100 + ROWS);
    if (lastApplied.index !== ROWS / GROUP_ROWS + 1 || !isDeepStrictEqual(stateOf(machine), written)) {
      return 'wrong';
    }
    const more = rowsFrom(500, 540);
    // A damaged list of free pages would let this overwrite what is in use.
    await machine.apply([entry(lastApplied.index + 1, { set: more })]);
    await machine.close();
    await machine.open(codec);
    return isDeepStrictEqual(stateOf(machine), { ...written, ...more }) ? 'harmless' : 'wrong';
  } finally {
    await machine.close();
  }
}

async function lookAtFlip({ original, scratch }: FlipTask, bit: number): Promise<FlipReport> {
  const directory = join(scratch, String(bit));
  cpSync(original, directory, { recursive: true });
  const path = join(directory, 'state-1', 'data.mdb');
  const damaged = readFileSync(path);
  damaged[bit >> 3] = (damaged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
  writeFileSync(path, damaged);
  try {
    return { bit, result: await look(directory), message: '' };
  } catch (error) {
    return { bit, result: ConsensusError.is(error) ? 'detected' : 'foreign error', message: messagesOf(error) };
  } finally {
    rmSync(directory, { recursive: true });
  }
}

const [, program, task] = process.argv;
if (program === import.meta.filename) {
  // A cast: only the tests start this program.
  const given = JSON.parse(task ?? '') as FlipTask;
  for (const bit of given.bits) {
    writeSync(1, `${JSON.stringify(await lookAtFlip(given, bit))}\n`);
  }
}

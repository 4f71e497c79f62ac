/**
 * Opens copies of a state, each with one flipped bit. `node flip-process.ts '<task as JSON>'` prints one line of JSON
 * per bit. It runs as a child process, so that the test can report a crash and continue.
 */
import { cpSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ConsensusError } from '../../../consensus/src/base/errors.ts';
import { messagesOf } from '../../../testing/src/conformance/expect.ts';
import { entry, machineIn, stateOf, untilOnDisk } from './state-kit.ts';

export interface FlipTask {
  /** A directory created by `writeSampleState`. */
  readonly original: string;
  /** A directory for the corrupted copies. */
  readonly scratch: string;
  /** Bits, counted from the start of the file. */
  readonly bits: readonly number[];
}

/**
 * - `detected`: opening or reading fails with a `ConsensusError`.
 * - `harmless`: all rows are intact, and further writes succeed.
 * - `wrong`: rows are missing or different, without an error.
 * - `foreign error`: the error is not a `ConsensusError`.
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

/** Most values are small, so that the tree has many leaves and branches. */
function textOf(row: number): string {
  return String(row).repeat(row % 20 === 0 ? 3000 : 100);
}

function rowsFrom(first: number, end: number): Record<string, string> {
  return Object.fromEntries(Array.from({ length: end - first }, (_, at) => [`key ${first + at}`, textOf(first + at)]));
}

/** Writes rows of all sizes and removes some, so that the file has every kind of page, including free pages. */
export async function writeSampleState(directory: string): Promise<void> {
  const machine = machineIn(directory);
  await machine.open();
  let index = 0;
  for (let row = 100; row < 100 + ROWS; row += GROUP_ROWS) {
    index += 1;
    await machine.apply([entry(index, { set: rowsFrom(row, row + GROUP_ROWS) })]);
    await untilOnDisk(machine);
  }
  await machine.apply([entry(index + 1, { remove: Object.keys(rowsFrom(100, 100 + REMOVED)) })]);
  await machine.close();
}

async function inspect(directory: string): Promise<FlipResult> {
  const machine = machineIn(directory);
  try {
    const { lastApplied } = await machine.open();
    const written = rowsFrom(100 + REMOVED, 100 + ROWS);
    if (lastApplied.index !== ROWS / GROUP_ROWS + 1 || !isDeepStrictEqual(stateOf(machine), written)) {
      return 'wrong';
    }
    const more = rowsFrom(500, 540);
    // With a corrupt free list, this write could overwrite pages that are in use.
    await machine.apply([entry(lastApplied.index + 1, { set: more })]);
    await machine.close();
    await machine.open();
    return isDeepStrictEqual(stateOf(machine), { ...written, ...more }) ? 'harmless' : 'wrong';
  } finally {
    await machine.close();
  }
}

async function inspectFlip({ original, scratch }: FlipTask, bit: number): Promise<FlipReport> {
  const directory = join(scratch, String(bit));
  cpSync(original, directory, { recursive: true });
  const path = join(directory, 'state-1', 'data.mdb');
  const corrupted = readFileSync(path);
  corrupted[bit >> 3] = (corrupted[bit >> 3] ?? 0) ^ (1 << (bit & 7));
  writeFileSync(path, corrupted);
  try {
    return { bit, result: await inspect(directory), message: '' };
  } catch (error) {
    return { bit, result: ConsensusError.is(error) ? 'detected' : 'foreign error', message: messagesOf(error) };
  } finally {
    rmSync(directory, { recursive: true });
  }
}

const [, program, task] = process.argv;
if (program === import.meta.filename) {
  // The cast is safe: only the tests start this program.
  const given = JSON.parse(task ?? '') as FlipTask;
  for (const bit of given.bits) {
    writeSync(1, `${JSON.stringify(await inspectFlip(given, bit))}\n`);
  }
}

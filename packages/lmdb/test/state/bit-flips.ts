/** Flips bits in a state's data file, one at a time, and classifies the outcomes. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { type FlipReport, type FlipResult, type FlipTask, writeSampleState } from './flip-process.ts';

/** The kind of page that contains a bit. */
export type FlipArea = 'meta page' | 'tree page' | 'value or free page';

/** The outcome of one flip. `crashed` means that the process died. */
export interface Flip {
  readonly bit: number;
  readonly area: FlipArea;
  readonly result: FlipResult | 'crashed';
  readonly message: string;
}

const PROGRAM = new URL('flip-process.ts', import.meta.url).pathname;
const PAGE_BYTES = 4096;
const BRANCH_OR_LEAF = 0x03;
const OVERFLOW_PAGE = 0x04;

/** Runs `flipsPerArea` flips in each area. */
export async function runBitFlips(flipsPerArea: number, seed: number): Promise<readonly Flip[]> {
  const root = mkdtempSync(join(tmpdir(), 'zlayer-flips-'));
  try {
    const original = join(root, 'original');
    await writeSampleState(original);
    const file = readFileSync(join(original, 'state-1', 'data.mdb'));
    const bits = pickBits(file, flipsPerArea, new SeededRandom(seed));
    const scratch = join(root, 'scratch');
    mkdirSync(scratch);
    return runAll({ original, scratch, bits }).map((flip) => ({ ...flip, area: areaOf(file, flip.bit) }));
  } finally {
    rmSync(root, { recursive: true });
  }
}

function pickBits(file: Buffer, perArea: number, random: SeededRandom): number[] {
  const left: Record<FlipArea, number> = { 'meta page': perArea, 'tree page': perArea, 'value or free page': perArea };
  const bits = new Set<number>();
  while (Object.values(left).some((count) => count > 0)) {
    // Only the first bytes of a meta page are used.
    const wantsMeta = left['meta page'] > 0;
    const byte = wantsMeta
      ? random.pick([0, PAGE_BYTES]) + random.integer(0, 167)
      : random.integer(0, file.byteLength - 1);
    const bit = byte * 8 + random.integer(0, 7);
    const area = areaOf(file, bit);
    if (bits.has(bit) || left[area] === 0) {
      continue;
    }
    left[area] -= 1;
    bits.add(bit);
  }
  return [...bits];
}

/** Classifies a bit by its page header. This is approximate, because a value can inspect like a page. */
function areaOf(file: Buffer, bit: number): FlipArea {
  const page = Math.floor(bit / 8 / PAGE_BYTES);
  if (page < 2) {
    return 'meta page';
  }
  const start = page * PAGE_BYTES;
  const flags = file.readUInt16LE(start + 18);
  const isPage =
    file.readBigUInt64LE(start) === BigInt(page) && (flags & OVERFLOW_PAGE) === 0 && (flags & BRANCH_OR_LEAF) !== 0;
  return isPage ? 'tree page' : 'value or free page';
}

/** Runs all flips. If the child process dies, a new one continues with the next bit. */
function runAll(task: FlipTask): (FlipReport | { bit: number; result: 'crashed'; message: string })[] {
  const results: ReturnType<typeof runAll> = [];
  while (results.length < task.bits.length) {
    const bits = task.bits.slice(results.length);
    const { stdout, signal, status, stderr } = spawnSync(
      process.execPath,
      [
        '--conditions=zlayer-source',
        '--disable-warning=ExperimentalWarning',
        PROGRAM,
        JSON.stringify({ ...task, bits }),
      ],
      { encoding: 'utf8', maxBuffer: 2 ** 26 },
    );
    const lines = stdout.split('\n').filter((line) => line !== '');
    // Safe: the program prints `FlipReport`s.
    results.push(...lines.map((line) => JSON.parse(line) as FlipReport));
    const bit = task.bits[results.length];
    if (bit !== undefined) {
      results.push({ bit, result: 'crashed', message: `${signal ?? status}: ${stderr.slice(-500)}` });
    }
  }
  return results;
}

/** Counts the flips by area and result. */
export function countFlips(flips: readonly Flip[]): ReadonlyMap<string, number> {
  const counts = new Map<string, number>();
  for (const { area, result } of flips) {
    counts.set(`${area}: ${result}`, (counts.get(`${area}: ${result}`) ?? 0) + 1);
  }
  return new Map([...counts].sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** Runs a command once under strace, and returns what a power cut after each of its file operations may leave. */
import assert from 'node:assert/strict';
import { createReadStream } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { crc32 } from 'node:zlib';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { NODE_COMMAND, NodeProcess } from '../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { type Image, readImage, STRACE, type Survival, TracedDisk } from './traced-disk.ts';

export interface PowerCut {
  /** The last operation before the cut. */
  readonly after: string;
  /** True if the command had exited with 0. */
  readonly isFinished: boolean;
  readonly image: Image;
}

/** These files are written through memory maps, and are rebuilt by the next process. */
const MAPPED = /(lock\.mdb|-shm)$/;

const [always, never] = [(): boolean => true, (): boolean => false];

/** Cuts with equal results are returned once. The command must change files only in `root`. */
export async function powerCutsOf(
  root: string,
  args: readonly (string | URL)[],
): Promise<{ operationCount: number; cuts: PowerCut[] }> {
  const disk = new TracedDisk(root);
  const trace = join(temporaryDirectory(), 'trace');
  // The patches of a mutant must reach the command.
  const imports = process.execArgv.filter((flag) => flag.startsWith('--import='));
  const child = new NodeProcess(null, args, { command: [...STRACE, `--output=${trace}`, ...NODE_COMMAND, ...imports] });
  assert.deepEqual(await child.exit, [0, null], child.stderr);

  const random = new SeededRandom(Number(process.env['TEST_SEED'] ?? 1));
  const sometimes = (): boolean => random.pick([true, false]);
  const survivals: readonly Survival[] = [
    { name: never, sector: never },
    { name: always, sector: never },
    { name: never, sector: always },
    { name: always, sector: always },
    { name: sometimes, sector: sometimes },
  ];
  const cuts = new Map<string, PowerCut>();
  const cut = (after: string, isFinished: boolean): void => {
    for (const image of survivals.map((survives) => disk.image(survives))) {
      cuts.set(digestOf(image).join(), { after, isFinished, image });
    }
  };
  let operationCount = 0;
  for await (const line of createInterface({ input: createReadStream(trace) })) {
    const operation = disk.apply(line);
    if (operation !== null) {
      operationCount += 1;
      cut(`operation ${operationCount}, ${operation}`, false);
    }
  }
  cut('the exit', true);
  const replayed = disk.image({ name: always, sector: always });
  assert.deepEqual(digestOf(replayed), digestOf(readImage(root)), 'the replay has missed a system call');
  return { operationCount, cuts: [...cuts.values()] };
}

/** Returns the sorted paths that match `pattern`, each with the size and the checksum of its contents. */
export function digestOf(image: Image, pattern: RegExp = /^/): string[] {
  return [...image]
    .filter(([path]) => pattern.test(path) && !MAPPED.test(path))
    .map(([path, bytes]) => `${path} ${bytes?.length} ${crc32(bytes ?? '')}`)
    .sort();
}

/** Detects which network mode and nemeses this machine supports. */
import { globSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { UsageError } from '../../shared/command.ts';
import type { ChaosArguments } from '../cli/arguments.ts';
import type { FaultName } from '../nemesis/fault.ts';
import { namespaceProblem } from '../network/namespace-network.ts';
import { canRun, runProgram } from '../support/launch.ts';

export interface Environment {
  readonly networkKind: 'namespaces' | 'loopback';
  readonly nemeses: readonly FaultName[];
  readonly skipped: readonly { readonly nemesis: FaultName; readonly reason: string }[];
  /** `null` if libfaketime is not installed. */
  readonly faketimeLibrary: string | null;
}

const FAKETIME_DIRECTORIES = ['/usr/lib/*/faketime', '/usr/lib/faketime', '/usr/local/lib/faketime'];

/**
 * Probes the prerequisites of the run.
 * @param directory Where a disk may be mounted temporarily.
 * @throws UsageError if an explicitly requested nemesis or network mode is unavailable
 */
export async function probeEnvironment(args: ChaosArguments, directory: string): Promise<Environment> {
  const networkKind = await chooseNetwork(args);
  const faketimeLibrary = findFaketime();
  const problems: Partial<Record<FaultName, string | null>> = {
    'disk-full': args.nemeses.includes('disk-full') ? await diskProblem(directory) : null,
    clock: faketimeLibrary === null ? 'libfaketime is not installed (Debian: apt-get install faketime)' : null,
    neighbour: networkKind === 'loopback' ? 'its name server needs network namespaces' : null,
    foreign:
      args.nemeses.includes('foreign') && !(await canRun('sqlite3', ['-version'])) ? 'sqlite3 is not installed' : null,
    ...(args.backup !== undefined && { clock: '--backup needs correct clocks' }),
  };
  const skipped = args.nemeses.flatMap((nemesis) => {
    const reason = problems[nemesis] ?? null;
    return reason === null ? [] : [{ nemesis, reason }];
  });
  const [first] = skipped;
  if (first !== undefined && args.isNamed) {
    throw new UsageError(`--nemesis ${first.nemesis}: ${first.reason}`);
  }
  const nemeses = args.nemeses.filter((name) => skipped.every(({ nemesis }) => nemesis !== name));
  return { networkKind, nemeses, skipped, faketimeLibrary };
}

async function chooseNetwork({ network }: ChaosArguments): Promise<'namespaces' | 'loopback'> {
  if (network === 'loopback') {
    return 'loopback';
  }
  const problem = await namespaceProblem();
  if (problem === null) {
    return 'namespaces';
  }
  if (network === 'auto') {
    return 'loopback';
  }
  throw new UsageError(
    `--network namespaces: ${problem}; use --network loopback, which needs no privileges and supports the same network faults`,
  );
}

function findFaketime(): string | null {
  return globSync(FAKETIME_DIRECTORIES.map((directory) => `${directory}/libfaketimeMT.so.1`))[0] ?? null;
}

/** The disk size of each node when the `disk-full` nemesis is enabled. */
const DISK_MEGABYTES = 256;

export async function mountDisk(path: string): Promise<void> {
  await mkdir(path, { recursive: true });
  await runProgram('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MEGABYTES}m`, 'zlayer-chaos', path]);
}

async function diskProblem(directory: string): Promise<string | null> {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) {
    return 'mounting a tmpfs requires root on Linux';
  }
  const path = join(directory, 'probe');
  try {
    await mountDisk(path);
    await runProgram('umount', [path]);
    return null;
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    return `cannot mount a tmpfs (${detail})`;
  } finally {
    await rm(path, { recursive: true, force: true });
  }
}

/** The commands of `zlayer-sqlite`. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { crc32 } from 'node:zlib';
import { backupFile, restoreFile } from '../offline/backup-restore.ts';
import { findDifferences, type Inspection, inspectFile } from '../offline/inspect-file.ts';

const HELP = `Looks at the databases of nodes, which may run meanwhile.

  zlayer-sqlite check DATABASE...            Is it sound? Also tells its state, and a checksum of all pages.
  zlayer-sqlite compare DATABASE...          Are those that have the same state the same, byte for byte?
  zlayer-sqlite backup DATABASE --to FILE    Copies it into one file.
  zlayer-sqlite restore FILE --to DIRECTORY  Lets a new cluster begin with any database of SQLite. Do it for the
                                             empty directory of each node, before the first one is started.

A DATABASE is the directory of a node, or a backup. The exit code is 0 if all is well, 1 if something was found, and
2 if it could not be done.`;

/** Resolves with the exit code. */
export async function runCli(args: readonly string[], print: (line: string) => void): Promise<0 | 1 | 2> {
  try {
    const { values, positionals } = parseArgs({
      args: [...args],
      allowPositionals: true,
      options: { to: { type: 'string' }, help: { type: 'boolean' } },
    });
    const [command, ...paths] = positionals;
    if (values.help === true || command === undefined) {
      print(HELP);
      return values.help === true ? 0 : 2;
    }
    return await run(command, paths, { to: values.to, print });
  } catch (error) {
    print(error instanceof Error ? error.message : String(error));
    return 2;
  }
}

interface Context {
  readonly to: string | undefined;
  readonly print: (line: string) => void;
}

async function run(command: string, paths: readonly string[], { to, print }: Context): Promise<0 | 1 | 2> {
  const [path] = paths;
  if (path === undefined) {
    throw new TypeError(`${command} needs a path: see --help`);
  }
  if (command === 'check') {
    return check(paths.map(inspectDatabase), print);
  }
  if (command === 'compare') {
    return compare(paths.map(inspectDatabase), print);
  }
  if (command !== 'backup' && command !== 'restore') {
    throw new TypeError(`there is no command ${command}: see --help`);
  }
  if (to === undefined || paths.length > 1) {
    throw new TypeError(`${command} needs one path, and --to: see --help`);
  }
  if (command === 'backup') {
    await backupFile(fileOf(path), to);
  } else {
    await restoreFile(path, to);
  }
  print(`${to} is written`);
  return 0;
}

function check(inspections: readonly Inspection[], print: (line: string) => void): 0 | 1 {
  for (const inspection of inspections) {
    print(describe(inspection));
    for (const problem of inspection.problems) {
      print(`  ${problem}`);
    }
  }
  return inspections.some(({ problems }) => problems.length > 0) ? 1 : 0;
}

/** Each with the first one that has the same state. */
function compare(inspections: readonly Inspection[], print: (line: string) => void): 0 | 1 | 2 {
  let hasDifference = false;
  for (const [index, inspection] of inspections.entries()) {
    print(describe(inspection));
    const other = inspections.slice(0, index).find(({ batchId }) => batchId === inspection.batchId);
    const pages = other === undefined ? [] : findDifferences(other, inspection);
    if (pages.length === 0) {
      continue;
    }
    hasDifference = true;
    print(`  differs from ${other?.path} in ${pages.length} pages, first in ${pages[0]}: replace one of the two`);
  }
  const stateCount = new Set(inspections.map(({ batchId }) => batchId)).size;
  if (stateCount > 1) {
    print(`${stateCount} states: only equal ones can be compared, so stop writes and try again`);
  }
  if (hasDifference || inspections.some(({ problems }) => problems.length > 0)) {
    return 1;
  }
  return stateCount > 1 ? 2 : 0;
}

function describe({ path, batchId, pageCount, checksums, problems }: Inspection): string {
  const checksum = crc32(new Uint8Array(checksums.buffer)).toString(16).padStart(8, '0');
  const status = problems.length > 0 ? 'damaged' : 'valid';
  return `${path}: ${status}, state ${batchId.slice(0, 8)}, ${pageCount} pages, checksum ${checksum}`;
}

function inspectDatabase(path: string): Inspection {
  return { ...inspectFile(fileOf(path)), path };
}

function fileOf(path: string): string {
  return statSync(path).isDirectory() ? join(path, 'db') : path;
}

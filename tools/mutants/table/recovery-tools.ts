/** Bugs in the tools that rewrite what may be the last copy of the data, and in the rule for disk space. */
import type { Patch, TestMutant } from '../mutant.ts';

const SOURCES = 'packages/consensus/src';
const SKIP_ENTRY = `${SOURCES}/features/offline/skip-entry.ts`;
const FILL_DIRECTORY = `${SOURCES}/adapters/storage/fill-directory.ts`;
const SKIP_TEST = 'packages/consensus/test/features/offline/skip-entry.slow.test.ts';
const SMALL_DISK_TEST = 'test/system/small-disk.slow.test.ts';

function patch(file: string, search: string, replace = ''): Patch {
  return { file, search, replace };
}

/** `tool` selects the test of one command. */
function unsynced(name: string, tool: string, what: string, patches: readonly Patch[]): TestMutant {
  return {
    name: `${name}-not-synced`,
    bug: `The command ${tool} does not sync ${what}.`,
    origin: 'Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014',
    patches,
    test: 'tools/crash/test/offline-tools.slow.test.ts',
    titles: `leaves ${tool} finished`,
  };
}

const NO_FILE_SYNCS = [
  patch(`${SOURCES}/adapters/system/system-file-system.ts`, 'await this.#handle.datasync();'),
  patch(`${SOURCES}/adapters/system/system-file-system.ts`, '? constants.O_DSYNC :', '? 0 :'),
];

const NO_FINAL_SYNC = patch(FILL_DIRECTORY, '});\n    await fileSystem.syncDirectory(directory);', '});');

export const RECOVERY_TOOL_MUTANTS: readonly TestMutant[] = [
  unsynced('recovery-log', 'recover-quorum of consensus', 'the log', NO_FILE_SYNCS),
  unsynced('recovery-verdict', 'recover-quorum of consensus', 'the removal of the verdict', [
    patch(`${SOURCES}/adapters/storage/snapshots/verdict-file.ts`, 'await fileSystem.syncDirectory(directory);'),
  ]),
  unsynced('skip-files', '--skip-entry', 'the files of its copy', [patch(SKIP_ENTRY, 'await file.sync();')]),
  unsynced('skip-folders', '--skip-entry', 'the folders of its copy', [
    patch(SKIP_ENTRY, 'await files.syncDirectory(join(partial, folder));'),
  ]),
  unsynced('restore-files', 'restore of consensus', 'its files', NO_FILE_SYNCS),
  unsynced('restore-end', 'restore of consensus', 'the removal of its staging directory', [NO_FINAL_SYNC]),
  unsynced('etcd-restore-files', 'restore of etcd', 'its files', NO_FILE_SYNCS),
  unsynced('sqlite-restore-file', 'restore of sqlite', 'the database', [
    patch(
      'packages/sqlite/src/file/vacuum-into.ts',
      "database.prepare('VACUUM",
      "database.exec('PRAGMA synchronous = OFF'); database.prepare('VACUUM",
    ),
    patch(
      'packages/sqlite/src/database/import/restored-file.ts',
      '`DROP TABLE',
      '`PRAGMA synchronous = OFF; DROP TABLE',
    ),
  ]),
  unsynced('sqlite-recover-name', 'recover of sqlite', 'the name of the database', [
    patch('packages/sqlite/src/backup/recover.ts', 'syncDirectoryOf(to);'),
  ]),
  {
    name: 'skip-ignores-checksum',
    bug: 'A request is skipped although the saved checksum shows that it was applied.',
    origin: 'release 0.3.0',
    patches: [patch(SKIP_ENTRY, "'saved checksum': checksum?.at,")],
    test: SKIP_TEST,
    titles: 'after SIGKILL',
  },
  {
    name: 'skip-lists-unstarted-cluster',
    bug: 'A series of skips displaces the cluster ID that clients know.',
    origin: 'release 0.3.0',
    patches: [patch(`${SOURCES}/features/offline/recover-quorum.ts`, 'predecessorOf(clusterId)', 'clusterId')],
    test: SKIP_TEST,
    titles: 'seven skips.*undefined',
  },
  {
    name: 'copy-not-measured',
    bug: 'A copy of the state relies on an estimate, and fills the disk.',
    origin: 'release 0.3.0',
    patches: [patch(`${SOURCES}/base/storage/copy-room.ts`, 'await this.check(bytes);')],
    test: SMALL_DISK_TEST,
  },
  {
    name: 'replacement-ignores-source-size',
    bug: 'A receiver is fenced although the state of the source does not fit.',
    origin: 'release 0.3.0',
    patches: [patch(`${SOURCES}/engine/snapshot/snapshots.ts`, 'replacement.sourceBytes ?? ')],
    test: SMALL_DISK_TEST,
  },
];

/** Bugs in the stores, which test the conformance suites: at least one for each suite and capability. */
import type { TestMutant } from '../mutant.ts';

const STORAGE = 'packages/consensus/src/adapters/storage';
const DURABLE_KV = 'test/support/durable-kv.ts';

/** Only the cases of one suite and capability may catch the mutant. */
function caughtBy(cases: string): Pick<TestMutant, 'origin' | 'test' | 'titles'> {
  return {
    origin: 'the contract of the port',
    test: 'packages/testing/test/conformance/real-stores.slow.test.ts',
    titles: `^${cases}:`,
  };
}

export const STORE_MUTANTS: readonly TestMutant[] = [
  {
    name: 'log-truncate-keeps-entry',
    bug: 'The log keeps the first entry of a truncated range.',
    patches: [
      {
        file: `${STORAGE}/wal/file-log-store.ts`,
        search: "{ type: 'truncate', fromIndex }",
        replace: "{ type: 'truncate', fromIndex: fromIndex + 1 }",
      },
    ],
    ...caughtBy('log store, basic'),
  },
  {
    name: 'log-identity-not-saved',
    bug: 'The log keeps the cluster ID only in memory.',
    patches: [
      {
        file: `${STORAGE}/wal/file-log-store.ts`,
        search: "await writer.write({ type: 'identity', identity });",
        replace: 'await writer.write(null);',
      },
    ],
    ...caughtBy('log store, basic'),
  },
  {
    name: 'log-without-lock',
    bug: 'Two stores can open the same log.',
    patches: [
      {
        file: `${STORAGE}/wal/file-log-store.ts`,
        search: 'this.#lock = await lockDirectory(this.#directory);',
        replace: '',
      },
    ],
    ...caughtBy('log store, lock'),
  },
  {
    name: 'log-segment-not-synced',
    bug: 'Writes to a new segment are never synced.',
    patches: [
      {
        file: `${STORAGE}/wal/segment-writer.ts`,
        search: 'openForDurableWriting(path)',
        replace: 'openForWriting(path)',
      },
    ],
    ...caughtBy('log store, crash'),
  },
  {
    name: 'log-segment-named-early',
    bug: 'A segment has its final name before its first batch is durable.',
    patches: [
      {
        file: `${STORAGE}/wal/segment-writer.ts`,
        search: 'join(directory, NEXT_NAME)',
        replace: 'join(directory, segmentName(number))',
      },
      {
        file: `${STORAGE}/wal/segment-writer.ts`,
        search: 'await fileSystem.rename(path, join(directory, segmentName(number)));',
        replace: '',
      },
    ],
    ...caughtBy('log store, crash-points'),
  },
  {
    name: 'log-write-error-ignored',
    bug: 'The log acknowledges a batch whose write has failed.',
    patches: [
      {
        file: `${STORAGE}/wal/segment-writer.ts`,
        search: 'write(this.#offset, bytes);',
        replace: 'write(this.#offset, bytes).catch(() => undefined);',
      },
    ],
    ...caughtBy('log store, faults'),
  },
  {
    name: 'log-corruption-as-torn-write',
    bug: 'Recovery truncates the log at a corrupt batch, although intact batches follow.',
    patches: [
      {
        file: `${STORAGE}/wal/recover-log.ts`,
        search: 'findBatch(bytes, offset, header.crc, batchNumber) !== null',
        replace: 'false',
      },
    ],
    ...caughtBy('log store, corruption'),
  },
  {
    name: 'snapshot-resumes-other-id',
    bug: 'A new snapshot continues the unfinished file of another.',
    patches: [
      {
        file: `${STORAGE}/snapshots/file-snapshot-store.ts`,
        search: ' && isSame(previous.info.header, header)',
        replace: '',
      },
    ],
    ...caughtBy('snapshot store, basic'),
  },
  {
    name: 'snapshot-owner-not-checked',
    bug: 'A reopened store accepts the snapshots of another log.',
    patches: [
      {
        file: `${STORAGE}/snapshots/file-snapshot-store.ts`,
        search: 'checkStoreOwner(file.header.owner, identity, this.#directory);',
        replace: '',
      },
    ],
    ...caughtBy('snapshot store, basic'),
  },
  {
    name: 'snapshot-store-opened-twice',
    bug: 'Two nodes can open the same snapshot store.',
    patches: [
      {
        file: `${STORAGE}/memory/mem-storage.ts`,
        search: "throw new StorageError('this MemSnapshotStore is already open: each node needs its own');",
        replace: '',
      },
    ],
    ...caughtBy('snapshot store, lock'),
  },
  {
    name: 'snapshot-file-not-synced',
    bug: 'A snapshot is published although its content is not synced.',
    patches: [
      {
        file: `${STORAGE}/snapshots/file-snapshot-writer.ts`,
        search: 'await this.file.sync();\n    return',
        replace: 'return',
      },
    ],
    ...caughtBy('snapshot store, crash'),
  },
  {
    name: 'snapshot-name-not-synced',
    bug: 'A snapshot is published although its directory is not synced.',
    patches: [
      {
        file: `${STORAGE}/snapshots/file-snapshot-store.ts`,
        search: 'await this.#fileSystem.syncDirectory(this.#directory);\n    } catch',
        replace: '} catch',
      },
    ],
    ...caughtBy('snapshot store, crash-points'),
  },
  {
    name: 'snapshot-sync-error-ignored',
    bug: 'A snapshot is published although its sync has failed.',
    patches: [
      {
        file: `${STORAGE}/snapshots/file-snapshot-writer.ts`,
        search: 'sync();\n    return',
        replace: 'sync().catch(() => undefined);\n    return',
      },
    ],
    ...caughtBy('snapshot store, faults'),
  },
  {
    name: 'snapshot-header-not-checked',
    bug: 'The checksum of a snapshot header is not verified.',
    patches: [
      {
        file: `${STORAGE}/snapshots/snapshot-file.ts`,
        search: 'const crc = crcOf([bytes.subarray(CHECKED_FROM)]);\n  if',
        replace: 'const crc = expectedCrc;\n  if',
      },
    ],
    ...caughtBy('snapshot store, corruption'),
  },
  {
    name: 'state-failure-not-undone',
    bug: 'A request that throws keeps its changes, but is reported as undone.',
    patches: [
      {
        file: 'packages/lmdb/src/store/execute-command.ts',
        search: 'changes.atomically(run)',
        replace: 'run()',
      },
    ],
    ...caughtBy('state machine, basic'),
  },
  {
    name: 'state-position-not-reported',
    bug: 'A reopened state reports that nothing was applied.',
    patches: [
      {
        file: 'packages/lmdb/src/store/lmdb-state-machine.ts',
        search: 'this.#opened?.store.applied ?? NOTHING_APPLIED',
        replace: 'NOTHING_APPLIED',
      },
    ],
    ...caughtBy('state machine, basic'),
  },
  {
    name: 'state-without-lock',
    bug: 'Two state machines can open the same directory.',
    patches: [
      {
        file: 'packages/lmdb/src/disk/state-directory.ts',
        search: 'await lockDirectory(path, options);',
        replace: 'await lockDirectory(path, options);\n    await lock.release();',
      },
    ],
    ...caughtBy('state machine, lock'),
  },
  {
    name: 'state-saved-before-position',
    bug: 'The state and its applied position are saved in two writes.',
    patches: [
      {
        file: DURABLE_KV,
        search: 'await this.#replace(state, commands.applied);',
        replace:
          'await this.#replace(state, this.#disk.saved?.applied ?? NOTHING_APPLIED);\n    await this.#replace(state, commands.applied);',
      },
    ],
    ...caughtBy('state machine, crash'),
  },
  {
    name: 'state-cleared-before-restore',
    bug: 'A restore removes the old state before it saves the new one.',
    patches: [
      {
        file: DURABLE_KV,
        search: 'membership } = meta;',
        replace: 'membership } = meta;\n    await this.#replace(new Map(), NOTHING_APPLIED);',
      },
    ],
    ...caughtBy('state machine, crash-points'),
  },
  {
    name: 'state-write-error-ignored',
    bug: 'A state machine reports success although its write has failed.',
    patches: [
      {
        file: DURABLE_KV,
        search: 'save({ state, applied });',
        replace: 'save({ state, applied }).catch(() => undefined);',
      },
    ],
    ...caughtBy('state machine, faults'),
  },
];

/** Bugs of snapshots, compaction and recovery (§7). */
import type { Mutant } from '../mutant.ts';

const SNAPSHOT = 'packages/consensus/src/core/handler/install-snapshot.ts';

export const SNAPSHOT_MUTANTS: readonly Mutant[] = [
  {
    name: 'old-snapshot-installed',
    bug: 'A snapshot is installed although more than it covers is committed already.',
    origin: '§7; etcd pull 1763: snapshots may arrive late',
    patches: [
      {
        file: SNAPSHOT,
        search: 'const isObsolete = offer.meta.lastLogId.index <= core.state.commitIndex;',
        replace: 'const isObsolete = offer.meta.lastLogId.index <= core.state.snapshot.index;',
      },
      {
        file: SNAPSHOT,
        search: 'if (last.index <= state.commitIndex || state.installing !== null) {',
        replace: 'if (last.index <= state.snapshot.index || state.installing !== null) {',
      },
    ],
    // The leader keeps no entries before its snapshot, so a delayed rejection makes it send one that is already outdated.
    options: {
      nodes: 3,
      durationMs: 6000,
      faults: ['delay', 'reorder', 'snapshot'],
      intensity: 4,
      settings: { config: { snapshotLogsSinceLast: 0, maxInSnapshotLogToKeep: 0 } },
    },
    pinned: [10],
  },
  {
    name: 'membership-of-snapshot-ignored',
    bug: 'A node that installs a snapshot goes on with the membership that it knew before.',
    origin: '§7: the latest configuration is a part of the snapshot',
    patches: [
      {
        file: SNAPSHOT,
        search: '  state.membership.resetTo(membership);\n',
        replace: '  if (state.membership.effective.logId.index === 0) state.membership.resetTo(membership);\n',
      },
    ],
    pinned: [2],
  },
  {
    name: 'purge-beyond-snapshot',
    bug: 'The log is cut up to what is applied, although the snapshot covers less.',
    origin: '§7; kin of consul #9609, where a log was cut before others could do without it',
    patches: [
      {
        file: SNAPSHOT,
        search: 'let index = Math.min(wantedIndex, state.snapshot.index);',
        replace: 'let index = Math.max(wantedIndex, state.applied.index);',
      },
    ],
    pinned: [9, 21, 23],
  },
  {
    name: 'applied-index-not-atomic',
    bug: 'A state machine on disk writes its state first and the index of what it applied after that.',
    origin: 'etcd #13766 and the post-mortem of etcd 3.5',
    patches: [
      {
        // It stands for the state machines of applications.
        file: 'tools/simulator/kv/durable-kv.ts',
        search: '    await this.#disk.save({ state, applied });\n',
        replace:
          '    await this.#disk.save({ state, applied: this.#applied });\n' +
          '    await this.#disk.save({ state, applied });\n',
      },
    ],
    pinned: [7],
  },
  {
    name: 'result-by-grouping',
    bug: 'A request does not see what the requests before it changed, if they are applied in one call.',
    origin: 'this library: changes in memory that a look at a range made invisible, until they were on the disk',
    patches: [
      {
        // It stands for the state machines of applications.
        file: 'tools/simulator/kv/durable-kv.ts',
        search: '      const response = isRequest ? applyToCopy(state, ',
        replace:
          '      if (isRequest) applyToCopy(state, kvCodec.decodeRequest(payload), { logId, timeMs });\n' +
          '      const response = isRequest ? applyToCopy(new Map(this.#state), ',
      },
    ],
    pinned: [2],
  },
  {
    name: 'snapshot-behind-its-state',
    bug: 'A snapshot is marked with the applied index of a moment before its state was taken.',
    origin: '§7: the last included index; kin of etcd #13766',
    patches: [
      {
        file: 'packages/consensus/src/storage/memory/mem-state-machine.ts',
        search: 'const applied = this.applied();\n    const failedEntries',
        replace:
          'const applied = this.applied();\n' +
          '    await new Promise<void>((resolve) => void this.#timers.setTimer(5, resolve));\n    const failedEntries',
      },
    ],
    pinned: [5],
  },
  {
    name: 'snapshot-ahead-of-log',
    bug: 'A snapshot is published before the log of that node holds what it covers.',
    origin: 'thesis §10.2.1 together with §7: a leader that writes while it replicates',
    patches: [
      {
        file: 'packages/consensus/src/engine/group.ts',
        search: 'if (this.applyQueue.settledIndex < index)',
        replace: 'if (this.applyQueue.settledIndex < Math.min(index, 0))',
      },
    ],
    pinned: [32, 27, 34],
  },
  {
    name: 'state-ahead-of-log',
    bug: 'A state machine on disk applies what its own log does not hold on disk yet.',
    origin: 'thesis §10.2.1 together with a durable state machine (thesis §5.2)',
    patches: [
      {
        file: 'packages/consensus/src/apply/apply-queue.ts',
        search: 'Math.min(this.committedIndex, log.durableIndex)',
        replace: 'Math.max(this.committedIndex, log.durableIndex)',
      },
    ],
    pinned: [24, 7, 16],
  },
];

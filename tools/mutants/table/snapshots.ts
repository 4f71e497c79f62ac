/** Bugs of snapshots, compaction and recovery (§7). */
import type { AnyMutant } from '../mutant.ts';

const BUILDER = 'packages/consensus/src/engine/snapshot/snapshot-builder.ts';
const SNAPSHOT = 'packages/consensus/src/core/handler/install-snapshot.ts';

export const SNAPSHOT_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'old-snapshot-installed',
    bug: 'A snapshot is installed although it is older than the commit index.',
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
      faults: ['delay', 'duplicate', 'loss', 'reorder', 'snapshot'],
      intensity: 4,
      settings: { config: { snapshotLogsSinceLast: 0, maxInSnapshotLogToKeep: 0 } },
    },
  },
  {
    name: 'membership-of-snapshot-ignored',
    bug: 'A node that installs a snapshot keeps its previous membership.',
    origin: '§7: a snapshot includes the latest configuration',
    patches: [
      {
        file: SNAPSHOT,
        search: '  state.membership.resetTo(membership);\n',
        replace: '  if (state.membership.effective.logId.index === 0) state.membership.resetTo(membership);\n',
      },
    ],
  },
  {
    name: 'purge-beyond-snapshot',
    bug: 'The log is purged up to the applied index, although the snapshot covers less.',
    origin: '§7; similar to consul #9609, where a log was truncated while it was still needed',
    patches: [
      {
        file: SNAPSHOT,
        search: 'let index = Math.min(wantedIndex, state.snapshot.index);',
        replace: 'let index = Math.max(wantedIndex, state.applied.index);',
      },
    ],
  },
  {
    name: 'applied-index-not-atomic',
    bug: 'A durable state machine writes its state and its applied index separately.',
    origin: 'etcd #13766 and the post-mortem of etcd 3.5',
    patches: [
      {
        // This represents an application's state machine.
        file: 'test/support/durable-kv.ts',
        search: '    await this.#disk.save({ state, applied });\n',
        replace:
          '    await this.#disk.save({ state, applied: this.#disk.saved?.applied ?? NOTHING_APPLIED });\n' +
          '    await this.#disk.save({ state, applied });\n',
      },
    ],
  },
  {
    name: 'result-depends-on-batching',
    bug: 'A request does not see the changes of earlier requests in the same batch.',
    origin: 'formerly in this library, where range reads missed changes that were not yet on disk',
    patches: [
      {
        // This represents an application's state machine.
        file: 'test/support/durable-kv.ts',
        search: '      commands.respond(applyToCopy(state, ',
        replace:
          '      applyToCopy(state, command.request, command.context);\n' +
          '      commands.respond(applyToCopy(new Map(this.#state), ',
      },
    ],
  },
  {
    name: 'snapshot-behind-its-state',
    bug: 'A snapshot is labelled with an applied index from before its state was captured.',
    origin: '§7 on the last included index; similar to etcd #13766',
    patches: [
      {
        file: 'packages/consensus/src/adapters/storage/memory/mem-state-machine.ts',
        search: 'return this.#snapshot(lastApplied,',
        replace:
          'await new Promise<void>((resolve) => void this.#timers.setTimer(5, resolve)); return this.#snapshot(lastApplied,',
      },
      {
        file: 'packages/consensus/src/engine/snapshot/snapshot-builder.ts',
        search: 'this.#barrier = barrier;',
        replace: '',
      },
    ],
  },
  {
    name: 'snapshot-ahead-of-log',
    bug: 'A snapshot is published before the entries that it covers are durable in the local log.',
    origin: 'thesis §10.2.1 with §7: a leader that writes in parallel with replication',
    patches: [
      {
        file: 'packages/consensus/src/engine/group.ts',
        search: 'if (this.applyQueue.settledIndex < index)',
        replace: 'if (this.applyQueue.settledIndex < Math.min(index, 0))',
      },
    ],
  },
  {
    name: 'state-ahead-of-log',
    bug: 'A durable state machine applies entries before they are durable in the local log.',
    origin: 'thesis §10.2.1 with a durable state machine (thesis §5.2)',
    patches: [
      {
        file: 'packages/consensus/src/engine/apply/apply-queue.ts',
        search: 'Math.min(this.committedIndex, log.durableIndex)',
        replace: 'Math.max(this.committedIndex, log.durableIndex)',
      },
    ],
  },
  {
    name: 'purge-without-flush',
    bug: 'The log is purged although the state that replaces it has not been written.',
    origin: '§7: entries are discarded only once what covers them is durable',
    patches: [{ file: BUILDER, search: 'await state.flush();', replace: '' }],
    options: { workload: 'in-place' },
    outcomes: ['safety', 'crash'],
  },
  {
    name: 'log-purged-for-gaining-follower',
    bug: 'The limit of the log that is held for a follower includes what it has received, so it needs one snapshot after another.',
    origin: 'release 0.5.0 of this library',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/append-entries.ts',
        search: 'startBytes: core.state.sizes.totalBytes',
        replace: 'startBytes: progress.pass.startBytes',
      },
    ],
    options: { workload: 'progress' },
    outcomes: ['liveness'],
  },
];

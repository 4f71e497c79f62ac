/** Kill points and checker of the single-node workload. */
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import type { Checked, CrashChecker, CrashWorkload, KilledProcess } from '../support/crash-run.ts';
import type { KillTargets } from '../support/kill-point.ts';
import { startDurableNode, whenLeading } from './durable-node.ts';
import type { LedgerKind } from './ledger.ts';
import { LedgerAccount } from './ledger.ts';

const COMMON_TARGETS: KillTargets = {
  opening: { weight: 1, occurrences: 1 },
  opened: { weight: 2, occurrences: 1 },
  leading: { weight: 1, occurrences: 1 },
  'call propose': { weight: 4, occurrences: 400 },
  'done propose': { weight: 4, occurrences: 400 },
};

/** A state on disk is flushed instead of copied, so its node writes no snapshot file. */
const FLUSH_TARGETS: KillTargets = {
  ...COMMON_TARGETS,
  'state flush': { weight: 4, occurrences: 8 },
  'state flush done': { weight: 4, occurrences: 8 },
  'event snapshot-built': { weight: 3, occurrences: 8 },
  'event log-purged': { weight: 4, occurrences: 8 },
};

const SNAPSHOT_TARGETS: KillTargets = {
  ...COMMON_TARGETS,
  'event snapshot-built': { weight: 3, occurrences: 8 },
  'event log-purged': { weight: 4, occurrences: 8 },
  'file open': { weight: 1, occurrences: 8 },
  'file write': { weight: 1, occurrences: 16 },
  'file sync': { weight: 2, occurrences: 8 },
  'file rename': { weight: 2, occurrences: 8 },
  'file rename done': { weight: 2, occurrences: 8 },
  'file sync-directory done': { weight: 2, occurrences: 8 },
  'file remove': { weight: 2, occurrences: 6 },
};

export function nodeCrashes(kind: LedgerKind): CrashWorkload {
  const killTargets = kind === 'disk' ? FLUSH_TARGETS : SNAPSHOT_TARGETS;
  return { name: `node-${kind}`, killTargets, createChecker: () => new NodeChecker(kind) };
}

/** Checks that the restarted node has applied every acknowledged proposal exactly once, in order and unaltered. */
class NodeChecker implements CrashChecker {
  readonly #kind: LedgerKind;
  readonly #account = new LedgerAccount();

  constructor(kind: LedgerKind) {
    this.#kind = kind;
  }

  async check({ directory, reports }: KilledProcess): Promise<Checked> {
    this.#account.add(reports);
    const { node, rows, verify } = await startDurableNode({ id: 1, directory, kind: this.#kind, hub: new MemHub() });
    try {
      if (node.isInitialized()) {
        await whenLeading(node);
      }
      await verify();
      return this.#account.check(rows());
    } finally {
      await node.shutdown();
    }
  }
}

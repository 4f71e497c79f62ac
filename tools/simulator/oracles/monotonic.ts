/** Terms and indexes never decrease within a process (figure 2), and the durable term never does across restarts. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { CoreView, NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'monotonic';

const COUNTERS: ReadonlyMap<string, (core: CoreView) => number> = new Map([
  ['the term', (core: CoreView) => core.hardState.term],
  ['the commit index', (core: CoreView) => core.commitIndex],
  ['the applied index', (core: CoreView) => core.applied.index],
  ['the purged index', (core: CoreView) => core.log.purged.index],
  ['the snapshot index', (core: CoreView) => core.snapshot.index],
]);

export class Monotonic implements Oracle {
  /** The counters of each node's current process. */
  readonly #seen = new Map<NodeId, { incarnation: number; readonly values: Map<string, number> }>();
  /** The term and purged index on each disk. */
  readonly #disks = new Map<string, { term: number; purged: number; tailLosses: number }>();

  settled({ id, incarnation, core }: NodeView): void {
    if (core === null) {
      return;
    }
    let seen = this.#seen.get(id);
    if (seen === undefined || seen.incarnation !== incarnation) {
      seen = { incarnation, values: new Map() };
      this.#seen.set(id, seen);
    }
    for (const [name, read] of COUNTERS) {
      const value = read(core);
      const before = seen.values.get(name) ?? 0;
      if (value === before) {
        continue;
      }
      check(value > before, PROPERTY, () => `on node ${id} ${name} goes from ${before} to ${value}`);
      seen.values.set(name, value);
    }
  }

  opened(node: NodeView): void {
    this.#checkDisk(node);
  }

  durable(node: NodeView): void {
    this.#checkDisk(node);
  }

  #checkDisk({ id, diskNumber, tailLosses, purgedIndex, disk }: NodeView): void {
    const key = `${id}/${diskNumber}`;
    const before = this.#disks.get(key) ?? { term: 0, purged: 0, tailLosses };
    const now = { term: disk.hardState.term, purged: purgedIndex, tailLosses };
    const isLegal = now.term >= before.term && (now.purged >= before.purged || tailLosses > before.tailLosses);
    check(isLegal, PROPERTY, () => `on the disk of node ${id}: ${JSON.stringify(before)}, then ${JSON.stringify(now)}`);
    this.#disks.set(key, now);
  }
}

/** Finds those who want to know of a key: of thousands that watch keys or prefixes, a change concerns few. */
import type { Change, Head, KeyText, Row } from '../core/rows.ts';
import type { StateReader } from '../core/state.ts';
import type { Watcher, WatchScope } from './watcher.ts';

type Groups = Map<KeyText, Set<Watcher>>;

export class WatcherIndex {
  readonly #all = new Set<Watcher>();
  readonly #byKey: Groups = new Map();
  /** First by the length of the prefix: there are few lengths, so none is forgotten. */
  readonly #byPrefix = new Map<number, Groups>();
  /** They watch other ranges, or want to know how far the state is. */
  readonly #others = new Set<Watcher>();

  get size(): number {
    return this.#all.size;
  }

  has(watcher: Watcher): boolean {
    return this.#all.has(watcher);
  }

  add(watcher: Watcher): void {
    this.#all.add(watcher);
    const { scope } = watcher;
    const groups = this.#groupsOf(scope);
    if (groups === null) {
      this.#others.add(watcher);
    } else {
      groups.set(scope.text, (groups.get(scope.text) ?? new Set()).add(watcher));
    }
  }

  delete(watcher: Watcher): void {
    this.#all.delete(watcher);
    this.#others.delete(watcher);
    const { scope } = watcher;
    const groups = this.#groupsOf(scope);
    const group = groups?.get(scope.text);
    group?.delete(watcher);
    if (group?.size === 0) {
      groups?.delete(scope.text);
    }
  }

  /** All of them, who are forgotten. */
  clear(): readonly Watcher[] {
    const all = [...this.#all];
    for (const watcher of all) {
      this.delete(watcher);
    }
    return all;
  }

  /** Tells those whom a revision concerns, and forgets who has no room for it. Returns how many were told. */
  offer(state: Pick<StateReader, 'rowOf'>, revision: number, changes: readonly Change[]): number {
    const rowOf = remembered(state);
    const concerned = this.concernedBy(changes);
    for (const [watcher, own] of concerned) {
      if (!watcher.offer(revision, own, rowOf)) {
        this.delete(watcher);
      }
    }
    return concerned.size;
  }

  /** Those who may want to know of these changes, each with the ones that may matter to it. */
  concernedBy(changes: readonly Change[]): ReadonlyMap<Watcher, readonly Change[]> {
    const byGroup = new Map<ReadonlySet<Watcher>, Change[]>();
    const add = (group: ReadonlySet<Watcher> | undefined, change: Change): void => {
      if (group !== undefined) {
        const own = byGroup.get(group) ?? [];
        byGroup.set(group, own);
        own.push(change);
      }
    };
    for (const change of changes) {
      const [key] = change;
      add(this.#byKey.get(key), change);
      for (const [length, groups] of this.#byPrefix) {
        add(groups.get(key.slice(0, length)), change);
      }
    }
    const found = new Map<Watcher, readonly Change[]>();
    for (const [group, own] of [[this.#others, changes] as const, ...byGroup]) {
      for (const watcher of group) {
        found.set(watcher, own);
      }
    }
    return found;
  }

  #groupsOf({ type, text }: WatchScope): Groups | null {
    if (type === 'other') {
      return null;
    }
    if (type === 'key') {
      return this.#byKey;
    }
    const groups: Groups = this.#byPrefix.get(text.length) ?? new Map();
    this.#byPrefix.set(text.length, groups);
    return groups;
  }
}

/** Many may watch the same key. */
function remembered(state: Pick<StateReader, 'rowOf'>): (head: Head) => Row {
  const known = new Map<string, Row>();
  return (head) => {
    const change = `${head[2]} ${head[0]}`;
    const row = known.get(change) ?? state.rowOf(head);
    known.set(change, row);
    return row;
  };
}

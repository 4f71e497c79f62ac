/**
 * The workload `group-watches`: every host and every client watches every list. Each result must be the text after a
 * later entry than the last, or one of a later group, and in the end every watcher must have the final text.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { sleep } from '../../../packages/consensus/src/base/retry.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { KnownAddresses } from '../clients/known-addresses.ts';
import { LOST_CLIENT } from '../run/sim-options.ts';
import { Tally } from '../tally.ts';
import type { Trace } from '../trace.ts';
import type { Caller, GroupCalls } from './group-calls.ts';
import type { GroupKinds } from './group-kinds.ts';
import { settle, whenNotBusy } from './healed-hosts.ts';
import type { HostCluster } from './host-cluster.ts';

export interface GroupWatchersDeps {
  readonly cluster: HostCluster;
  readonly calls: GroupCalls;
  readonly kinds: GroupKinds;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly onViolation: (property: string, message: string) => void;
  readonly onCrash: (message: string) => void;
}

interface Watcher {
  readonly caller: Caller;
  readonly key: string;
  /** The last result: `undefined` if the group does not exist, and `null` before the first. */
  text: string | undefined | null;
}

const SITUATIONS = [
  'watch failed before its first result',
  'watch ended by a failed migration',
  'watch saw the deletion of its group',
  'watch continued in a new group with the same key',
] as const;

export class GroupWatchers {
  readonly situations: Tally<(typeof SITUATIONS)[number]> = new Tally(SITUATIONS);
  readonly exemptions: Tally<typeof LOST_CLIENT> = new Tally([LOST_CLIENT]);
  readonly #deps: GroupWatchersDeps;
  readonly #watchers: Watcher[] = [];
  /** For each client. */
  readonly #known = new Map<Caller, KnownAddresses>();

  constructor(deps: GroupWatchersDeps) {
    const { cluster, calls } = deps;
    this.#deps = deps;
    cluster.onStarted = (host) => this.#add(host);
    for (const caller of [...cluster.upNodes(), ...calls.clients]) {
      this.#add(caller);
    }
  }

  /** Call it after the last write. @throws LivenessFailure */
  async checkFinal(): Promise<void> {
    const { cluster, calls } = this.#deps;
    // A client is lost if it had no contact since all the hosts that it knows have moved or were removed.
    const isServed = (caller: Caller): boolean =>
      caller.process.isAlive && (this.#known.get(caller)?.includesAny(this.#hostAddresses) ?? true);
    for (const key of calls.keys) {
      const final = await whenNotBusy(cluster, async () => cluster.upNodes()[0]?.host.group('list', key).query(null));
      await settle(cluster, 'watches reach the latest result', () =>
        this.#watchers
          .filter((each) => isServed(each.caller) && each.key === key && each.text !== final)
          .map(({ caller, text }) => `the watch of ${key} on n${caller.id} has '${text}' instead of '${final}'`),
      );
      for (const each of this.#watchers) {
        this.exemptions.count(LOST_CLIENT, each.caller.process.isAlive && each.key === key && each.text !== final);
      }
    }
  }

  get #hostAddresses(): readonly string[] {
    const { cluster } = this.#deps;
    return cluster.upNodes().map(({ id }) => cluster.hosts.addressOf(id));
  }

  #add(caller: Caller): void {
    if (this.#deps.calls.clients.includes(caller)) {
      this.#known.set(caller, new KnownAddresses(this.#deps.calls.endpoints));
    }
    for (const key of this.#deps.calls.keys) {
      const watcher = { caller, key, text: null };
      this.#watchers.push(watcher);
      caller.process.io(() => void this.#run(watcher));
    }
  }

  /** Starts the watch again if it could not get its first result, or if its consumer has left. */
  async #run(watcher: Watcher): Promise<void> {
    const { cluster, onCrash } = this.#deps;
    for (;;) {
      watcher.text = null;
      try {
        await this.#follow(watcher);
      } catch (error) {
        const code = ConsensusError.is(error) ? error.code : null;
        this.situations.count('watch failed before its first result', watcher.text === null);
        if (code === 'MIGRATION_FAILED') {
          this.situations.count('watch ended by a failed migration');
          // Each new watch would wake the group.
          while (cluster.releases.hasFaultyMigration) {
            await sleep(watcher.caller.process, cluster.unitMs);
          }
        } else if (code === null || (watcher.text !== null && code !== 'FATAL')) {
          onCrash(`the watch of ${watcher.key} on n${watcher.caller.id} failed: ${Object(error)['stack']}`);
        }
      }
      await sleep(watcher.caller.process, cluster.unitMs / 2);
    }
  }

  async #follow(watcher: Watcher): Promise<void> {
    const { cluster, calls, kinds, random, trace, onViolation } = this.#deps;
    const { id, host, process } = watcher.caller;
    const { key } = watcher;
    const firstRead = calls.history.invoke(id, { type: 'read', key });
    let last = { group: 0, index: 0 };
    for await (const text of host.group('list', key).watchQuery(null)) {
      // No caller receives the results of a process that has crashed.
      if (!process.isAlive) {
        return;
      }
      trace.line(id, `WATCH ${key} yields ${text}`);
      if (watcher.text === null) {
        firstRead.ok(text ?? '');
      }
      // A list becomes empty only with the deletion of its group.
      const position = text ? kinds.positionOf(text) : { group: last.group, index: Number.POSITIVE_INFINITY };
      const isLater = position !== null && (position.group - last.group || position.index - last.index || 0) >= 0;
      if (!isLater || text === watcher.text) {
        onViolation('watches never go back', `the watch of ${key} on n${id} yielded '${text}' after '${watcher.text}'`);
      }
      this.situations.count('watch saw the deletion of its group', Boolean(watcher.text) && text === undefined);
      this.situations.count(
        'watch continued in a new group with the same key',
        last.group > 0 && position?.group !== last.group,
      );
      last = position ?? last;
      watcher.text = text;
      this.#known.get(watcher.caller)?.onResult(this.#deps.cluster.hosts.nowMs, this.#hostAddresses);
      if (random.chance(0.03)) {
        return;
      }
      await (random.chance(0.1) && sleep(process, random.between(0, cluster.unitMs)));
    }
  }
}

/** Checks the properties of all replicas after every callback of a host. */

import type { Verdict } from '../../../packages/consensus/src/base/verdict.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { Status } from '../../../packages/consensus/src/core/status.ts';
import type { CatalogueState } from '../../../packages/groups/src/catalogue/catalogue-state.ts';
import type { Replica } from '../../../packages/groups/src/replicas/replica.ts';
import type { Life, Slots } from '../../../packages/groups/src/replicas/slots.ts';
import { Tally } from '../tally.ts';
import type { Trace } from '../trace.ts';
import { situationsOf, VERDICT_SITUATIONS, type VerdictSituation } from '../verdict-situations.ts';

/** The latest start of a replica. It may have stopped, or its host may have crashed. */
interface Seen {
  readonly replica: Replica;
  /** False once the host's process has ended. */
  readonly isAlive: () => boolean;
  traced: string;
  verdict: Verdict | null;
}

const VERDICTS: ReadonlySet<string> = new Set(['STATE_DIVERGED', 'STATES_DIFFER']);

const LIFE_SITUATIONS = [
  'replica: starting',
  'replica: starting after a failure',
  'replica: awake',
  'replica: stopping',
  'replica: failed',
] as const;

type Situation = VerdictSituation | (typeof LIFE_SITUATIONS)[number];

export class ReplicaOracles {
  readonly situations: Tally<Situation> = new Tally([...LIFE_SITUATIONS, ...VERDICT_SITUATIONS]);
  readonly counts = { hibernations: 0, creations: 0, deletions: 0, moves: 0, 'saved states': 0 };
  /** Set once the operator has begun to replace states. */
  mayClearVerdicts = false;
  readonly #trace: Trace;
  readonly #onViolation: (property: string, message: string) => void;
  /** By group and host. */
  readonly #seen = new Map<number, Map<NodeId, Seen>>();
  /** The leader, by group and term. */
  readonly #leaders = new Map<string, NodeId>();
  /** The latest term in which a replica has hibernated, by group. */
  readonly #hibernatedTerms = new Map<number, number>();
  readonly #erased = new Set<string>();
  /** The replicas that have reported a fence, by host, group and generation. */
  readonly #fenced = new Set<string>();
  /** The hosts and groups whose state is in a backup. */
  readonly #saved = new Set<string>();
  /** The latest generation in each group's last settled replicas, as of `#catalogueIndex`. */
  readonly #generations = new Map<number, number>();
  readonly #deleted = new Set<number>();
  /** The state of each slot at the previous call of `observeSlots`, by host. */
  readonly #lives = new Map<NodeId, ReadonlyMap<number, Life | null>>();
  #catalogueIndex = 0;

  constructor(trace: Trace, onViolation: (property: string, message: string) => void) {
    this.#trace = trace;
    this.#onViolation = onViolation;
  }

  /** The number of elections that were won, in all groups. */
  get termCount(): number {
    return this.#leaders.size;
  }

  /** The erasure of a replica is durable. */
  erased(host: NodeId, group: number, generation: number): void {
    this.#trace.line(host, `g${group} ERASED generation ${generation}`);
    this.#erased.add(`${host}/${group}/${generation}`);
  }

  /** A backup of a replica is complete. */
  saved(host: NodeId, group: number): void {
    this.#trace.line(host, `g${group} SAVED`);
    this.counts['saved states'] += 1;
    this.#saved.add(`${host}/${group}`);
  }

  /** The state of a replica that is fenced or part of a split is being replaced or erased. */
  checkSaved(host: NodeId, group: number): void {
    if (!this.#saved.has(`${host}/${group}`)) {
      this.#onViolation('a disputed state is saved first', `host ${host} has no backup of group ${group}`);
    }
  }

  /** Call it for every host's copy of the catalogue. */
  observeCatalogue({ index, groups, moves }: CatalogueState): void {
    if (index <= this.#catalogueIndex) {
      return;
    }
    this.#catalogueIndex = index;
    for (const { id, key, replicas } of groups.values()) {
      if (this.#deleted.has(id)) {
        this.#onViolation('IDs are never reused', `group ${key} has the ID ${id} of a deleted group`);
      }
      const known = this.#generations.get(id);
      const generation = Math.max(...replicas.map((replica) => replica.generation));
      this.#trace.line(null, `catalogue ${index}: g${id} ${key} ${JSON.stringify([replicas, moves.get(id)])}`);
      if (known === undefined || (generation > known && !moves.has(id))) {
        this.counts[known === undefined ? 'creations' : 'moves'] += 1;
        this.#generations.set(id, generation);
      }
    }
    for (const id of this.#generations.keys()) {
      if (!groups.has(id)) {
        this.counts.deletions = this.#deleted.add(id).size;
      }
    }
  }

  /** Counts the states that the replicas of a host have entered. */
  observeSlots(host: NodeId, slots: Slots): void {
    const lives = new Map([...slots.groups()].map((group) => [group, slots.lifeOf(group)]));
    for (const [group, life] of lives) {
      if (life !== null && life.type !== this.#lives.get(host)?.get(group)?.type) {
        const isRetry = life.type === 'starting' && life.failure !== null;
        this.situations.count(isRetry ? 'replica: starting after a failure' : `replica: ${life.type}`);
      }
    }
    this.#lives.set(host, lives);
  }

  /** Call it for every awake replica, and then call `checkLease` for each. */
  observe(host: NodeId, replica: Replica, isAlive: () => boolean): void {
    const { group, generation } = replica;
    const { runtime } = replica.node.raft;
    const ofGroup = this.#seen.get(group) ?? new Map<NodeId, Seen>();
    let seen = ofGroup.get(host);
    if (seen?.replica !== replica) {
      seen = { replica, isAlive, traced: '', verdict: null };
      this.#seen.set(group, ofGroup.set(host, seen));
      this.#trace.note(1, host, group, generation);
      runtime.env.stopSignal.addEventListener('abort', () => {
        if (runtime.hasHibernated && replica.handle.hasUnsavedRequests) {
          this.#onViolation(
            'a wake replays no request',
            `group ${group} hibernates on host ${host} without a snapshot`,
          );
        }
        if (runtime.hasHibernated) {
          this.counts.hibernations += 1;
          this.#hibernatedTerms.set(group, Math.max(runtime.group.core.term, this.#hibernatedTerms.get(group) ?? 0));
        }
        this.#trace.line(host, `g${group} ${runtime.hasHibernated ? 'hibernated' : 'stopped'}`);
      });
      this.#watchVerdict(host, replica, isAlive);
      if (this.#erased.has(`${host}/${group}/${generation}`)) {
        this.#onViolation('no replica comes back empty', `host ${host} has erased group ${group}, and starts it again`);
      }
    }
    if (seen.verdict !== replica.handle.verdict) {
      seen.verdict = replica.handle.verdict;
      for (const name of situationsOf(seen.verdict)) {
        this.situations.count(name);
      }
    }
    const { isLeader, term } = runtime.group.core;
    if (isLeader) {
      const leader = this.#leaders.get(`${group}/${term}`) ?? host;
      this.#leaders.set(`${group}/${term}`, leader);
      if (leader !== host) {
        this.#onViolation('election safety', `hosts ${leader} and ${host} lead group ${group} in term ${term}`);
      }
    }
    if (this.#trace.isOn) {
      this.#traceState(host, seen);
    }
  }

  /**
   * While a leader has a lease, no replica may have hibernated in its term or a later one, and the replicas that could
   * vote for another leader must not be a majority.
   */
  checkLease(host: NodeId, { group, node }: Replica): void {
    const { runtime } = node.raft;
    const { core } = runtime.group;
    if (!core.isLeader || core.leaseUntilMs() <= runtime.env.clock.nowMs()) {
      return;
    }
    if (core.term <= (this.#hibernatedTerms.get(group) ?? 0)) {
      this.#onViolation('leases are protected', `host ${host} has a lease of group ${group}, which has hibernated`);
    }
    const ofGroup = this.#seen.get(group);
    const { configs, nodes } = runtime.status.membership.membership;
    const isFree = (voter: NodeId): boolean => {
      const seen = voter === host ? undefined : ofGroup?.get(voter);
      return seen !== undefined && String(seen.replica.generation) === nodes.get(voter)?.instanceId && mayVote(seen);
    };
    if (configs.every((voters) => 2 * [...voters].filter(isFree).length > [...voters].length)) {
      this.#onViolation('leases are protected', `host ${host} has a lease of group ${group}, but a majority may vote`);
    }
  }

  #watchVerdict(host: NodeId, { group, generation, handle, isFenced }: Replica, isAlive: () => boolean): void {
    const { health } = handle;
    const key = `${host}/${group}/${generation}`;
    const checkCleared = (): void => {
      if (this.#fenced.delete(key) && !this.mayClearVerdicts) {
        this.#onViolation('only the operator clears a verdict', `group ${group} is no longer fenced on host ${host}`);
      }
    };
    // A disk that has lost writes may have lost the verdict with them.
    if (handle.status.lostUpTo !== null) {
      this.#fenced.delete(key);
    } else if (!isFenced) {
      checkCleared();
    }
    handle.env.events.listen((event) => {
      if (!isAlive()) {
        return;
      }
      if (event.type === 'reason-stated' && event.reason.code === 'STATE_DIVERGED') {
        this.#fenced.add(key);
      } else if (event.type === 'reason-withdrawn' && event.code === 'STATE_DIVERGED') {
        checkCleared();
      } else if (event.type === 'snapshot-installed' && health.read().reasons.some(({ code }) => VERDICTS.has(code))) {
        this.checkSaved(host, group);
      }
    });
  }

  #traceState(host: NodeId, seen: Seen): void {
    const { group, generation, handle, isSealed } = seen.replica;
    const { role, term, last, committed, membership } = handle.status;
    const voters = membership.membership.configs.map((config) => [...config].join(',')).join('+');
    const log = `last ${last.term}:${last.index} commit ${committed.index} voters ${voters}`;
    const text = `g${group}/${generation} ${role} term ${term} ${log}${isSealed ? ' sealed' : ''}`;
    if (text !== seen.traced) {
      seen.traced = text;
      this.#trace.line(host, text);
    }
  }
}

/** A replica that stopped without hibernating is judged after its next start, which reads its stored promise. */
function mayVote({ replica, isAlive }: Seen): boolean {
  const { runtime } = replica.node.raft;
  if (runtime.stopped !== null || !isAlive()) {
    return runtime.hasHibernated;
  }
  return Status.stateOf(runtime.status).promisedUntilMs <= runtime.env.clock.nowMs();
}

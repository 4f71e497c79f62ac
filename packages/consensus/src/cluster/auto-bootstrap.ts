/** One call that forms a cluster, the same on every node and at every start, in any order. */

import { CALL_OPTIONS, Deadline } from '../base/deadline.ts';
import { ConfigError, ConsensusError, TimeoutError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode, JsonValue } from '../core/membership/membership.ts';
import type { NodeContext } from '../engine/context.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { BootstrapInfo, HandshakeResponse } from '../ports/network.ts';
import { waitUntil } from '../rpc/leadership.ts';
import { formCluster, isInitialized, lostStoreError } from './bootstrap.ts';
import { type Greeting, handshake, ownPeer } from './handshake.ts';
import { addressProblem, checkedMetadata } from './node-info.ts';

/** May this node form the cluster now? Decided from what its peers answered, never from its own disk alone. */

/** What came of asking at one address: an introduction, or why there is none. */
export type PeerAnswer =
  | { readonly addr: string; readonly introduction: HandshakeResponse }
  | { readonly addr: string; readonly failure: string };

/** The node that asks. */
export interface Founder extends HandshakeResponse {
  readonly addr: string;
  readonly founding: BootstrapInfo;
}

export type BootstrapDecision =
  /** All agree: this node forms the cluster with these voters. */
  | { readonly type: 'form'; readonly members: ReadonlyMap<NodeId, BasicNode> }
  /** For what it waits, a phrase each. */
  | { readonly type: 'wait'; readonly reasons: readonly string[] }
  /** A cluster knows this node with another store, and nobody contradicts. */
  | { readonly type: 'lost-store'; readonly instanceId: string; readonly clusterId: string };

/**
 * The lowest id forms, when all first voters have answered, were given the same list, reach each other, and know no
 * cluster. As all of them are voters of the first membership, and a store joins one cluster only, two clusters could not
 * both find a majority, whatever is lost or repeated on the way.
 */
export function decideBootstrap(own: Founder, answers: readonly PeerAnswer[]): BootstrapDecision {
  const lost = findLostStore(own, answers);
  if (lost !== null) {
    return lost;
  }
  const reasons: string[] = [];
  const members = new Map<NodeId, BasicNode>([[own.nodeId, nodeOf(own, own.addr)]]);
  for (const answer of answers) {
    const problem = 'failure' in answer ? answer.failure : problemOf(own, answer.introduction, answer.addr);
    if (problem !== null) {
      reasons.push(problem);
    }
    if (!('introduction' in answer)) {
      continue;
    }
    const { addr, introduction } = answer;
    const other = members.get(introduction.nodeId);
    if (other !== undefined) {
      reasons.push(
        `node ${introduction.nodeId} answers at ${other.addr} and at ${addr}: each node needs its own id and address`,
      );
    }
    members.set(introduction.nodeId, nodeOf(introduction, addr));
  }
  if (reasons.length > 0) {
    return { type: 'wait', reasons };
  }
  const founder = Math.min(...members.keys());
  if (founder === own.nodeId) {
    return { type: 'form', members };
  }
  return { type: 'wait', reasons: [`node ${founder} at ${members.get(founder)?.addr} is about to form the cluster`] };
}

/** A peer that is behind may still know the store that was here before this node was removed and added as new. */
function findLostStore(own: Founder, answers: readonly PeerAnswer[]): BootstrapDecision | null {
  const known = answers.flatMap((answer) => ('introduction' in answer ? [answer.introduction] : []));
  const ofClusters = known.filter(({ members }) => members.size > 0);
  const [first] = ofClusters;
  const instanceId = first?.members.get(own.nodeId);
  if (first?.clusterId == null || instanceId === undefined) {
    return null;
  }
  const isLost = ofClusters.every(({ members }) => (members.get(own.nodeId) ?? own.instanceId) !== own.instanceId);
  return isLost ? { type: 'lost-store', instanceId, clusterId: first.clusterId } : null;
}

function problemOf(own: Founder, peer: HandshakeResponse, addr: string): string | null {
  const who = `node ${peer.nodeId} at ${addr}`;
  if (peer.clusterName !== own.clusterName) {
    return `${who} is of cluster name '${peer.clusterName}', this node of '${own.clusterName}': correct clusterName`;
  }
  if (peer.members.size > 0) {
    return peer.members.has(own.nodeId)
      ? `${who} is of a cluster with this node as member: its leader has not called yet`
      : `${who} is of a cluster already: add this node there with addVoter(${own.nodeId}, '${own.addr}')`;
  }
  if (peer.clusterId !== null) {
    return `${who} is joining cluster ${peer.clusterId}; if that is gone, start node ${peer.nodeId}, which holds nothing, with an empty store`;
  }
  if (peer.founding === null) {
    return `${who} has not called bootstrapIfNeeded yet`;
  }
  if (peer.founding.peers.join() !== own.founding.peers.join()) {
    return `${who} was given the peers ${peer.founding.peers.join(', ')}, this node ${own.founding.peers.join(', ')}: give all the same`;
  }
  const { unreached } = peer.founding;
  return unreached.length === 0 ? null : `${who} has not reached ${unreached.join(', ')} yet`;
}

function nodeOf({ instanceId, founding }: HandshakeResponse, addr: string): BasicNode {
  return Object.freeze({ addr, instanceId, metadata: founding?.metadata ?? null });
}

/** What the first voters must agree on, and how long to wait for them. */
export interface BootstrapIfNeededOptions {
  /**
   * The addresses of all first voters, this node's among them, in any order: the same list on all of them. Once there
   * is a cluster, it only says whom to ask: keep it up to date with the members. Of a list with this node alone nobody
   * is asked: it is a cluster of one.
   */
  readonly peers: readonly string[];
  /** The application's own data about this node, kept in the membership. Default `null`. */
  readonly metadata?: JsonValue | undefined;
  /** Ends the wait; the call rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /** Milliseconds from now. Default: it waits for as long as it takes. */
  readonly timeoutMs?: number | undefined;
}

const OPTIONS: OptionNames<BootstrapIfNeededOptions> = { ...CALL_OPTIONS, peers: true, metadata: true };

const A_LEADER: readonly string[] = Object.freeze(['a leader of the cluster that this node belongs to']);

/**
 * Resolves with whether this node formed the cluster: when there is a leader, or at once with `false` when it is a
 * member already.
 * @internal
 */
export async function bootstrapIfNeeded(runtime: Runtime, options: BootstrapIfNeededOptions): Promise<boolean> {
  const { address, clock, config } = runtime.context;
  const peers = checkPeers(options.peers, runtime.context);
  const budget = new Deadline(clock, options, Number.MAX_SAFE_INTEGER, OPTIONS);
  const metadata = checkedMetadata(options.metadata ?? null);
  runtime.movedMembers.hint(peers);
  if (knowsMembers(runtime)) {
    return false;
  }
  const others = peers.filter((addr) => addr !== address);
  runtime.context.identity.founding = { peers, unreached: others, metadata };
  let isFounder = false;
  let waitsFor: readonly string[] = [];
  let pauseMs = config.heartbeatIntervalMs;
  try {
    while (!isServed(runtime)) {
      const reasons = knowsMembers(runtime) ? A_LEADER : await tryToForm(runtime, others, budget);
      isFounder ||= reasons === null;
      const isSame = (reasons ?? A_LEADER).join() === waitsFor.join();
      waitsFor = reasons ?? A_LEADER;
      // The cluster may have formed while the others were asked.
      if (!isSame && waitsFor !== A_LEADER && !knowsMembers(runtime)) {
        runtime.context.events.emit({ type: 'waiting', for: waitsFor });
      }
      pauseMs = isSame ? Math.min(2 * pauseMs, config.electionTimeoutMaxMs) : config.heartbeatIntervalMs;
      if (budget.remainingMs === 0) {
        throw outOfTime(budget, waitsFor);
      }
      await waitUntil(runtime, () => isServed(runtime), {
        signal: budget.signal,
        timeoutMs: Math.min(pauseMs, budget.remainingMs),
      });
    }
    return isFounder;
  } finally {
    runtime.context.identity.founding = null;
  }
}

/** Asks all others once. Resolves with what this node waits for; `null` when it formed the cluster. */
async function tryToForm(
  runtime: Runtime,
  others: readonly string[],
  budget: Deadline,
): Promise<readonly string[] | null> {
  const answers = await Promise.all(others.map((addr) => ask(runtime, addr, { budget })));
  const { founding } = runtime.context.identity;
  // A second call of this kind has ended meanwhile.
  if (founding === null || knowsMembers(runtime)) {
    return A_LEADER;
  }
  const unreached = answers.filter((answer) => 'failure' in answer).map(({ addr }) => addr);
  runtime.context.identity.founding = { ...founding, unreached };
  const own = { ...runtime.inbound.handshakeResponse(), addr: runtime.context.address, founding };
  const verdict = decideBootstrap(own, answers);
  if (verdict.type === 'lost-store') {
    runtime.context.identity.noteEarlierStore(verdict);
    throw lostStoreError(runtime, verdict);
  }
  // The node that forms the cluster must be reached by all; and one that was added already may be looked for at another
  // address.
  const mustBeReached = isKnown(own, answers) || (verdict.type === 'form' && !isInitialized(runtime));
  const caller = ownPeer(runtime);
  const calls = mustBeReached ? await Promise.all(others.map((addr) => ask(runtime, addr, { budget, caller }))) : [];
  if (isInitialized(runtime)) {
    const { clusterId } = runtime.context.identity.local;
    return [`cluster ${clusterId}, which has called this node; if that is gone, start this node with an empty store`];
  }
  if (verdict.type === 'wait') {
    return verdict.reasons;
  }
  const failures = calls.flatMap((call) => ('failure' in call ? [call.failure] : []));
  if (failures.length > 0) {
    return failures;
  }
  try {
    await formCluster(runtime, verdict.members, budget);
    return null;
  } catch (error) {
    // Whether it was written before the node stopped shows at the next start, which calls again.
    runtime.assertRunning();
    if (ConsensusError.is(error) && error.code === 'ALREADY_INITIALIZED') {
      return A_LEADER;
    }
    throw error;
  }
}

function isKnown({ nodeId, instanceId }: HandshakeResponse, answers: readonly PeerAnswer[]): boolean {
  return answers.some((answer) => 'introduction' in answer && answer.introduction.members.get(nodeId) === instanceId);
}

async function ask(runtime: Runtime, addr: string, greeting: Greeting): Promise<PeerAnswer> {
  try {
    return { addr, introduction: await handshake(runtime, addr, greeting) };
  } catch (error) {
    runtime.assertRunning();
    greeting.budget.signal?.throwIfAborted();
    if (!ConsensusError.is(error)) {
      throw error;
    }
    return { addr, failure: error.message };
  }
}

function knowsMembers({ status }: Runtime): boolean {
  return status.membership.membership.nodes.size > 0;
}

/** Somebody leads, and this node follows: calls succeed from now on. */
function isServed(runtime: Runtime): boolean {
  const { leaderId } = runtime.leaderHint();
  return leaderId !== null && runtime.appliedLogId.term === runtime.status.term;
}

function outOfTime({ timeoutMs }: Deadline, waitsFor: readonly string[]): TimeoutError {
  return new TimeoutError('forming the cluster', timeoutMs, `this node waits for: ${waitsFor.join('; ')}`);
}

/** @throws ConfigError */
function checkPeers(peers: unknown, { address: own, network }: NodeContext): readonly string[] {
  const refuse = (rule: string): Error => new ConfigError([{ field: 'peers', value: peers, rule }]);
  if (!Array.isArray(peers)) {
    throw refuse(`must list the addresses of all first voters, such as ['${own}'] for a cluster of this node alone`);
  }
  const sorted: readonly unknown[] = peers.toSorted();
  for (const [position, addr] of sorted.entries()) {
    const problem = addressProblem(network, addr);
    if (problem !== null) {
      throw refuse(`each address ${problem}`);
    }
    if (addr === sorted[position - 1]) {
      throw refuse(`${addr} is in it twice`);
    }
  }
  if (!sorted.includes(own)) {
    throw refuse(`must have the address of this node, ${own}, written in the same way; there are ${sorted.join(', ')}`);
  }
  return sorted as readonly string[];
}

/** What a node does for clients: reads, and what one waits for, so that nobody has to ask again and again. */
import { type CallHandler, type ConsensusNode, NotLeaderError } from 'zlayer-consensus';
import type { RangeRequest, Request, Response, TransactionRequest } from '../core/requests.ts';
import type { LeaseClock } from '../lease/lease-clock.ts';
import type { CoordinationStateMachine } from '../state-machine/coordination-state-machine.ts';
import type { Ports } from '../system/system-ports.ts';
import type { WatchedRevision, WatchRequest } from '../watch/watcher.ts';
import type { LockQueues } from './lock-queues.ts';

/** Asked with `ConsensusClient.call`. */
export type ClientCall =
  /** The newest revision, of all that was written before. */
  | { readonly type: 'revision' }
  /** Those of the leases that are still there; `null` if the leader changed meanwhile. */
  | { readonly type: 'renew'; readonly leases: readonly bigint[]; readonly isHandedOn?: true }
  /** How many ms the lease has left; `null` if there is none. Only nodes ask, who reach the leader. */
  | { readonly type: 'lease-left'; readonly lease: bigint }
  /** The token of the lock, when this key is the first with the prefix; `null` if it is not yet. */
  | { readonly type: 'when-first'; readonly prefix: string; readonly key: string }
  | { readonly type: 'watch'; readonly request: WatchRequest & { readonly fromRevision: number } };

/** The answer to `watch`: none after a while, and where to go on. */
export interface WatchedPiece {
  readonly revisions: readonly WatchedRevision[];
  readonly nextRevision: number;
}

interface ServedNode extends Pick<Ports, 'timers'> {
  readonly node: ConsensusNode<Request, Response>;
  readonly state: CoordinationStateMachine;
  readonly queues: LockQueues;
  readonly leaseClock: LeaseClock;
}

const REVISIONS_MAX = 100;

/** Renews leases where their time is counted: here, or on the node that leads. */
export function leadersClock({ node, leaseClock }: Pick<ServedNode, 'node' | 'leaseClock'>): Pick<LeaseClock, 'renew'> {
  return {
    renew: async (leases, options) =>
      (await leaseClock.renew(leases, options)) ??
      (await node.call<readonly bigint[] | null>(
        { type: 'renew', leases, isHandedOn: true } satisfies ClientCall,
        options,
      )),
  };
}

export function serveClients(served: ServedNode): void {
  const { node, state, queues, leaseClock, timers } = served;
  node.onQuery((_view, request: RangeRequest | TransactionRequest) =>
    request?.type === 'transaction' ? state.readTransaction(request) : state.range(request),
  );
  const answer: CallHandler<ClientCall> = async (call, { signal, timeoutMs }) => {
    if (call.type === 'renew') {
      // Once only: two nodes may take each other for the leader.
      const renewer = call.isHandedOn === true ? leaseClock : leadersClock(served);
      return await renewer.renew(call.leases, { signal, timeoutMs });
    }
    if (call.type === 'lease-left') {
      await node.ensureLinearizable({ signal, timeoutMs });
      return leaseClock.leftMs(call.lease);
    }
    if (call.type === 'revision') {
      await node.ensureLinearizable({ signal, timeoutMs });
      return state.newestRevision;
    }
    // Answered in time, whatever happens.
    const { promise: isLate, resolve } = Promise.withResolvers<null>();
    const timer = timers.setTimer(timeoutMs / 2, () => resolve(null));
    const end = new AbortController();
    const until = AbortSignal.any([signal, end.signal]);
    try {
      if (call.type === 'watch') {
        signal.addEventListener('abort', () => resolve(null), { signal: end.signal });
        const piece = await watchOn(served, call.request, isLate);
        if (piece.revisions.length === 0) {
          // "Nothing happened" would keep the client at a node that is cut off.
          signal.throwIfAborted();
          assertReady(node);
        }
        return piece;
      }
      // This node may not have the key yet that the client has written.
      await node.ensureLinearizable({ signal, timeoutMs });
      const { prefix, key } = call;
      return await Promise.race([queues.whenFirst({ prefix, key, signal: until }), isLate]);
    } finally {
      timer.cancel();
      end.abort();
    }
  };
  node.onCall(answer, { needsLeader: true });
}

/** A short wait can end before the node has aborted the signal of the call. */
function assertReady(node: ServedNode['node']): void {
  const { ready, reasons } = node.health();
  if (!ready) {
    const message = reasons.map((reason) => reason.message).join('; ');
    throw Object.assign(new NotLeaderError(node.nodeId, null, null), { message });
  }
}

async function watchOn(
  { state, timers }: ServedNode,
  request: WatchRequest & { readonly fromRevision: number },
  isLate: Promise<null>,
): Promise<WatchedPiece> {
  const watch = state.watch(request);
  const revisions: WatchedRevision[] = [];
  let nextRevision = request.fromRevision;
  try {
    // What is there already comes with the first; what comes later is asked for again.
    for (let wait = isLate; revisions.length < REVISIONS_MAX; wait = nextTurn(timers)) {
      const next = watch.next();
      next.catch(() => undefined);
      const shown = await Promise.race([next, wait]);
      if (shown === null || shown.done === true) {
        nextRevision = Math.max(nextRevision, (watch.idleRevision ?? 0) + 1);
        break;
      }
      revisions.push(shown.value);
      nextRevision = shown.value.revision + 1;
    }
  } finally {
    void watch.return?.();
  }
  return { revisions, nextRevision };
}

function nextTurn(timers: Ports['timers']): Promise<null> {
  return new Promise((resolve) => timers.scheduleImmediate(() => resolve(null)));
}

/** The handlers of the methods that members call on each other. */

import type { ResultCodec } from '../apply/result-codec.ts';
import { BusyError, ConsensusError, PayloadTooLargeError, ProtocolError, UnreachableError } from '../base/errors.ts';
import { toRemoteFailure } from '../codec/remote-error.ts';
import { isActivation, needsSessions } from '../codec/session-bytes.ts';
import type { ConsensusConfig } from '../config.ts';
import { extendedTailEntries } from '../core/handler/install-snapshot.ts';
import type { NodeId } from '../core/ids.ts';
import type { CoreView, Group } from '../engine/group.ts';
import type { AppendResult } from '../engine/proposals.ts';
import type { Clock } from '../ports/clock.ts';
import type { Tracing } from '../ports/telemetry.ts';
import type { ForwardResult, RequestOf, ResponseOf } from './methods.ts';
import type { CallContext, Handlers } from './server.ts';

export interface LeaderHandlersDeps {
  readonly address: string;
  readonly clock: Clock;
  readonly config: ConsensusConfig;
  readonly group: Group;
  readonly responses: ResultCodec;
  readonly supportsSessions: boolean;
  readonly tracing: () => Tracing | null;
}

/** A follower may forward batches while it lags by less than this share of the log that the leader retains for it. */
const LAG_SHARE_MAX = 0.25;

/** The follower's lag in bytes must also stay this far below the size at which the log is compacted. */
const LAG_MARGIN_BYTES: number = 1024 * 1024;

/** Returns the handlers for writes and reads that other nodes send to the leader. */
export function leaderHandlers(deps: LeaderHandlersDeps): Handlers<'propose' | 'forward' | 'readIndex'> {
  return {
    propose(request, context) {
      const { trace } = request;
      const tracing = trace === undefined ? null : deps.tracing();
      const run = (): Promise<ResponseOf<'propose'>> => propose(deps, request, context);
      return tracing === null ? run() : tracing.trace('append', trace ?? null, run);
    },
    forward: (request, context) => appendBatch(deps, request, context),
    readIndex: async (_request, context) => (await deps.group.reads.positionFor(context.from, context)).readLogId,
  };
}

function propose(
  deps: LeaderHandlersDeps,
  { payload }: RequestOf<'propose'>,
  context: CallContext,
): Promise<ResponseOf<'propose'>> {
  const { group, responses } = deps;
  checkPayload(deps, payload);
  return group.proposals.add(payload, context, (logId, result) => ({
    logId,
    payload: responses.encode(logId, result),
  }));
}

async function appendBatch(
  deps: LeaderHandlersDeps,
  { payloads }: RequestOf<'forward'>,
  { from, timeoutMs }: CallContext,
): Promise<ResponseOf<'forward'>> {
  const { address, clock, config, group } = deps;
  if (!willReceiveEntries(group.core, config, from)) {
    // The caller falls back to `propose`, whose response contains the result.
    const error = new UnreachableError(address, `node ${from} lags too far behind to forward writes in batches`);
    return { results: [{ count: payloads.length, error: toRemoteFailure(error) }] };
  }
  const options = { timeoutMs, deadlineMs: clock.nowMs() + timeoutMs };
  const outcomes = await group.proposals.appendForPeer(payloads, options, (payload) => checkPayload(deps, payload));
  const errors = outcomes.flatMap((each) => ('error' in each ? [each.error] : []));
  const [first] = errors;
  // These two errors apply to the whole batch. The caller throttles itself, or waits for the next leader.
  const isOverloaded = first instanceof BusyError && errors.every((error) => error === first);
  const notLeader = errors.find((error) => ConsensusError.is(error) && error.code === 'NOT_LEADER');
  if (errors.length === payloads.length && (isOverloaded || notLeader !== undefined)) {
    throw notLeader ?? first;
  }
  return { results: toRuns(outcomes) };
}

/** Merges consecutive log IDs, and repetitions of one error. A batch usually becomes a single run. */
function toRuns(outcomes: readonly AppendResult[]): ForwardResult[] {
  const runs: (ForwardResult & { count: number })[] = [];
  let previous: AppendResult | null = null;
  for (const outcome of outcomes) {
    const run = runs.at(-1);
    if (run !== undefined && previous !== null && continues(previous, outcome)) {
      run.count += 1;
    } else if ('error' in outcome) {
      runs.push({ count: 1, error: toRemoteFailure(outcome.error) });
    } else {
      runs.push({ count: 1, first: outcome });
    }
    previous = outcome;
  }
  return runs;
}

function continues(previous: AppendResult, next: AppendResult): boolean {
  if ('error' in previous) {
    return 'error' in next && next.error === previous.error;
  }
  return 'index' in next && next.term === previous.term && next.index === previous.index + 1;
}

/** @throws ProtocolError or PayloadTooLargeError for a payload that no caller may append */
function checkPayload({ config, supportsSessions }: LeaderHandlersDeps, payload: Uint8Array): void {
  const { maxRequestBytes } = config;
  if (!supportsSessions && needsSessions(payload)) {
    throw new ProtocolError(
      'clients need sessions, but the durable state machine of this cluster does not store `records`',
    );
  }
  if (isActivation(payload)) {
    throw new ProtocolError('only the leader may propose the activation of a request version');
  }
  if (payload.byteLength > maxRequestBytes) {
    throw new PayloadTooLargeError(payload.byteLength, maxRequestBytes);
  }
}

/**
 * True if the leader expects to send its next entries to `peer` as entries. A follower obtains the results of its
 * forwarded writes by applying them, so it would lose those results if it received a snapshot instead.
 */
function willReceiveEntries(core: CoreView, config: ConsensusConfig, peer: NodeId): boolean {
  const { maxInSnapshotLogToKeep: tailEntries, snapshotLogBytesSinceLast: tailBytes } = config;
  const progress = core.peers().get(peer);
  return (
    progress?.state === 'replicate' &&
    Math.max(0, core.status.committed.index - progress.matchIndex) < LAG_SHARE_MAX * extendedTailEntries(tailEntries) &&
    (tailBytes === 0 || core.logBytesBetween(progress.matchIndex + 1) + LAG_MARGIN_BYTES < tailBytes)
  );
}

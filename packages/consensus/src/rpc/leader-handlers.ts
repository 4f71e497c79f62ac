/** The handlers of the methods that members call on each other. */

import type { ResultCodec } from '../apply/result-codec.ts';
import { PayloadTooLargeError, ProtocolError } from '../base/errors.ts';
import { isActivation, needsSessions } from '../codec/session-bytes.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogId } from '../core/ids.ts';
import type { Group } from '../engine/group.ts';
import { LEADER_ONLY, type Route } from '../engine/proposals.ts';
import type { Clock } from '../ports/clock.ts';
import type { TraceCarrier, Tracing } from '../ports/telemetry.ts';
import { ForwardHandler } from './forward-batch.ts';
import type { ResponseOf } from './methods.ts';
import type { Handlers } from './server.ts';

export interface LeaderHandlersDeps {
  readonly clock: Clock;
  readonly config: ConsensusConfig;
  readonly group: Group;
  readonly responses: ResultCodec;
  readonly supportsSessions: boolean;
  readonly tracing: () => Tracing | null;
}

const FOR_CLIENT: Route = Object.freeze({ ...LEADER_ONLY, isRemote: true });

/** Returns the handlers for writes and reads that other nodes send to the leader. */
export function leaderHandlers(deps: LeaderHandlersDeps): Handlers<'propose' | 'forward' | 'readIndex'> {
  const { clock, config, group, responses } = deps;
  const check = (payload: Uint8Array): unknown => {
    checkPayload(deps, payload);
    return group.check(payload);
  };
  const forwarded = new ForwardHandler({ clock, config, group, responses, check });
  const traced = <T>(trace: TraceCarrier | undefined, run: () => Promise<T>): Promise<T> => {
    const tracing = deps.tracing();
    return trace === undefined || tracing === null ? run() : tracing.trace('append', trace, run);
  };
  return {
    propose: ({ payload, trace }, context) =>
      traced(trace, () => {
        checkPayload(deps, payload);
        return group.proposals.add(payload, context, toResponse, FOR_CLIENT);
      }),
    forward: (request, context) => traced(request.trace, () => forwarded.handle(request, context)),
    readIndex: async (_request, context) => (await group.reads.positionFor(context.from, context)).readLogId,
  };
}

function toResponse(logId: LogId, encoded: unknown): ResponseOf<'propose'> {
  // Safe: the route is remote.
  return { logId, payload: encoded as Uint8Array };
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

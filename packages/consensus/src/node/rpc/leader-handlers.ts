/** The handlers of the methods that members call on each other. */

import type { Environment } from '../../base/environment.ts';
import { PayloadTooLargeError, ProtocolError } from '../../base/errors.ts';
import type { TraceCarrier } from '../../base/ports/telemetry.ts';
import type { ResponseOf } from '../../codec/rpc/methods.ts';
import { isVersionChange, needsSessions, requestHeaderOf } from '../../codec/session-bytes.ts';
import type { LogId } from '../../core/ids.ts';
import type { CheckedCodec } from '../../engine/apply/checked-codec.ts';
import type { ResultCodec } from '../../engine/apply/result-codec.ts';
import { ForwardHandler } from '../../engine/calls/forward-batch.ts';
import { LEADER_ONLY, type Route } from '../../engine/calls/proposals.ts';
import type { Group } from '../../engine/group.ts';
import type { Extensions } from '../extension.ts';
import type { Handlers } from './server.ts';

export interface LeaderHandlersDeps {
  readonly group: Group;
  readonly responses: ResultCodec;
  readonly codec: CheckedCodec;
  readonly extensions: Extensions;
  readonly supportsSessions: boolean;
}

const FOR_CLIENT: Route = Object.freeze({ ...LEADER_ONLY, isRemote: true });

/** Returns the handlers for writes and reads that other nodes send to the leader. */
export function leaderHandlers(
  env: Environment,
  deps: LeaderHandlersDeps,
): Handlers<'propose' | 'forward' | 'readIndex'> {
  const { group, responses } = deps;
  const check = (payload: Uint8Array): unknown => {
    checkPayload(env, deps, payload);
    return group.check(payload, 0, payload.byteLength);
  };
  const forwarded = new ForwardHandler(env, { group, responses, check });
  const traced = <T>(trace: TraceCarrier | undefined, run: () => Promise<T>): Promise<T> => {
    const { tracing } = deps.extensions.current;
    return trace === undefined || tracing === undefined ? run() : tracing.trace('append', trace, run);
  };
  return {
    propose: ({ payload, trace }, context) =>
      traced(trace, () => {
        const add = (ready: Uint8Array): Promise<ResponseOf<'propose'>> => {
          checkPayload(env, deps, ready);
          return group.proposals.add(ready, context, toResponse, FOR_CLIENT);
        };
        const { prepareRequest } = deps.extensions.current;
        return prepareRequest === undefined ? add(payload) : prepared(env, deps, prepareRequest, payload).then(add);
      }),
    forward: (request, context) => traced(request.trace, () => forwarded.handle(request, context)),
    readIndex: async (_request, context) => {
      const position = await group.reads.positionFor(context.from, context);
      return position.readLogId;
    },
  };
}

/** Replaces the request in a client's payload, and keeps its session header. */
async function prepared(
  env: Environment,
  deps: LeaderHandlersDeps,
  prepare: (request: unknown) => Promise<unknown>,
  payload: Uint8Array,
): Promise<Uint8Array> {
  checkPayload(env, deps, payload);
  const header = requestHeaderOf(payload);
  if (header === null) {
    return payload;
  }
  const given = deps.codec.decodeAt(payload, header.byteLength, payload.byteLength);
  const request = await prepare(given);
  return request === given ? payload : Buffer.concat([header, deps.codec.encode(request)]);
}

function toResponse(logId: LogId, encoded: unknown): ResponseOf<'propose'> {
  // Safe: a route with `isRemote` delivers the response as bytes.
  return { logId, payload: encoded as Uint8Array };
}

/** @throws ProtocolError or PayloadTooLargeError for a payload that no caller may append */
function checkPayload({ config }: Environment, { supportsSessions }: LeaderHandlersDeps, payload: Uint8Array): void {
  const { maxRequestBytes } = config;
  if (!supportsSessions && needsSessions(payload)) {
    throw new ProtocolError(
      'clients need sessions, but the durable state machine of this cluster does not store `records`',
    );
  }
  if (isVersionChange(payload)) {
    throw new ProtocolError('only the leader may propose a change of version');
  }
  if (payload.byteLength > maxRequestBytes) {
    throw new PayloadTooLargeError(payload.byteLength, maxRequestBytes);
  }
}

/** A client session of whoever uses a node. */

import { NO_OPTIONS, pendingOptions } from '../base/call-options.ts';
import { checkOptionNames } from '../base/option-names.ts';
import type { Runtime } from '../engine/runtime.ts';
import { PROPOSE_OPTIONS, type ProposeOptions, type Proposer } from '../rpc/proposer.ts';
import { DEFAULT_SESSION_TTL_MS, SESSION_OPTIONS, Session, type SessionOptions } from './session.ts';

export interface NodeSessionParts {
  readonly runtime: Runtime;
  readonly proposer: Proposer;
  /** Throws when this node takes no requests. */
  readonly assertMember: () => void;
}

export function openSession<Request, Response>(
  { runtime, proposer, assertMember }: NodeSessionParts,
  options: SessionOptions,
): Session<Request, Response, ProposeOptions> {
  checkOptionNames('a session', options, SESSION_OPTIONS);
  const { codec, clock, timers, config, stateMachine } = runtime.context;
  if (!stateMachine.supportsSessions) {
    throw new TypeError('the state machine of this node survives restarts, but does not store `records`: see its port');
  }
  return new Session({
    clock,
    timers,
    ttlMs: options.ttlMs ?? DEFAULT_SESSION_TTL_MS,
    defaultTimeoutMs: config.proposeTimeoutMs,
    encode: (request) => {
      assertMember();
      return codec.encodeForSession(request);
    },
    checkOptions: (given) => void pendingOptions(given, config.proposeTimeoutMs, PROPOSE_OPTIONS),
    send: (payload, callOptions = NO_OPTIONS, answer, recover) =>
      proposer.propose(payload, callOptions, answer, recover),
    isStopped: () => runtime.stopped !== null,
  });
}

/** A client session of whoever uses a node. */
import { checkOptionNames } from '../ports/option-names.ts';
import { NO_OPTIONS, pendingOptions } from '../raft/call-options.ts';
import type { Runtime } from '../runtime/runtime.ts';
import { DEFAULT_SESSION_TTL_MS, SESSION_OPTIONS, Session, type SessionOptions } from '../session/session.ts';
import { PROPOSE_OPTIONS, type ProposeOptions, type Proposer } from './proposer.ts';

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
  const { codec, clock, timers, config, stateMachine } = runtime.host;
  if (!stateMachine.takesSessions) {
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

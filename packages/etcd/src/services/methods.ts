/** Adapters that turn plain functions into handlers for unary, server-streaming and bidirectional gRPC methods. */
import { traitsOf } from 'zlayer-consensus/toolkit';
import type { Call } from '../grpc/grpc-call.ts';
import type { Handler } from '../grpc/grpc-server.ts';
import { StatusError, status } from '../grpc/status.ts';
import type { Caller, Member } from '../member/member.ts';
import { every } from '../system/timers.ts';

/** Handles one request. A thrown error ends the call with the status from `statusOf`. */
export type Unary<Request> = (request: Request, caller: Caller) => object | Promise<object>;

export function unary<Request>(handle: Unary<Request>): Handler {
  return single<Request>(async (request, call) => {
    call.send(await handle(request, { authorize: call.authorize }));
  });
}

/** Like `unary`, for writes, large reads and long waits. `caller.signal` aborts if the client cancels the call. */
export function cancellable<Request>(handle: (request: Request, caller: Required<Caller>) => Promise<object>): Handler {
  return abortable<Request>(async (request, signal, call) => {
    call.send(await handle(request, { signal, authorize: call.authorize }));
  });
}

/** Handles one request with a stream of responses, applying backpressure. */
export function stream<Request>(handle: (request: Request, signal: AbortSignal) => AsyncIterable<object>): Handler {
  return abortable<Request>(async (request, signal, call) => {
    for await (const message of handle(request, signal)) {
      call.send(message);
      await call.whenWritable();
      if (call.hasEnded) {
        return;
      }
    }
  });
}

function abortable<Request>(handle: (request: Request, signal: AbortSignal, call: Call) => Promise<void>): Handler {
  return (call) => {
    const cancelled = new AbortController();
    const handler = single<Request>((request) => handle(request, cancelled.signal, call));
    const listener = handler(call);
    return { ...listener, onCancel: () => cancelled.abort() };
  };
}

/** The common part of all methods that take a single request message. */
function single<Request>(handle: (request: Request, call: Call) => Promise<void>): Handler {
  return (call) => {
    let hasRequest = false;
    const run = async (message: object): Promise<void> => {
      try {
        // Safe: the message was decoded with this method's request type.
        await handle(message as Request, call);
        call.end();
      } catch (error) {
        call.fail(error);
      }
    };
    return {
      onMessage: (message) => {
        if (!hasRequest) {
          hasRequest = true;
          void run(message);
        }
      },
      onEnd: () => {
        if (!hasRequest) {
          call.fail(new StatusError(status.INTERNAL, 'the call has no request message'));
        }
      },
      onCancel: () => undefined,
    };
  };
}

/** The server's side of a bidirectional streaming call. */
export interface BidiCall {
  /** Resolves when the send buffer has drained. Does nothing after the call has ended. */
  send(message: object): Promise<void>;
  /** Ends the call with an error. */
  fail(error: unknown): void;
}

export interface Listener<Request> {
  onMessage(message: Request): void;
  /** Called when the client has finished sending. The call ends when the promise resolves. */
  finish(): Promise<unknown>;
  /** Called once when the call ends, for any reason. */
  onEnd(): void;
}

const CHECK_INTERVAL_MS = 1000;
/**
 * The number of consecutive failed health checks after which a member is considered cut off from the quorum. An
 * ordinary election ends sooner.
 */
const UNREADY_CHECKS_MAX = 5;

export function bidiStream<Request>(
  { node }: Pick<Member, 'node'>,
  open: (call: BidiCall) => Listener<Request>,
): Handler {
  return (call) => {
    let hasEnded = false;
    const end = (close: () => void): void => {
      if (!hasEnded) {
        hasEnded = true;
        stopChecking();
        listener.onEnd();
        close();
      }
    };
    const fail = (error: unknown): void => end(() => call.fail(error));
    const send = async (message: object): Promise<void> => {
      if (!hasEnded) {
        call.send(message);
        await call.whenWritable();
      }
    };
    const listener = open({ send, fail });
    let missed = 0;
    // With etcd's `WithRequireLeader`, a client asks to be disconnected from a member that is cut off from the quorum,
    // so that it can try another member.
    const needsLeader = call.headers['hasleader'] === 'true';
    const stopChecking = every(CHECK_INTERVAL_MS, () => {
      const codes = node.health().reasons.map(({ code }) => code);
      // A member that catches up still receives changes.
      const isCutOff = codes.some((code) => code !== 'CATCHING_UP' && !traitsOf(code).isCurrent);
      missed = isCutOff ? missed + 1 : 0;
      const mustDisconnectIfCutOff = needsLeader || codes.includes('NOT_MEMBER');
      // End the stream if this member's state differs from the majority's, because its events could be wrong.
      if (codes.includes('STATE_DIVERGED')) {
        fail(new StatusError(status.UNAVAILABLE, 'etcdserver: corrupt cluster'));
      } else if (mustDisconnectIfCutOff && missed >= UNREADY_CHECKS_MAX) {
        fail(new StatusError(status.UNAVAILABLE, 'etcdserver: no leader'));
      }
    });
    return {
      onMessage: (message) => {
        if (!hasEnded) {
          // Safe: the message was decoded with this method's request type.
          listener.onMessage(message as Request);
        }
      },
      onEnd: () => {
        if (!hasEnded) {
          void listener.finish().then(() => end(() => call.end()));
        }
      },
      onCancel: () => end(() => undefined),
    };
  };
}

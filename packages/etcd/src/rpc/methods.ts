/** How the methods of a service are written: what answers, in the form of a call of gRPC. */
import { HEALTH_WARNINGS } from 'zlayer-consensus';
import type { Member } from '../member/member.ts';
import { every } from '../system/timers.ts';
import type { Call } from './grpc-call.ts';
import type { Handler } from './grpc-server.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

/** Answers one request. What it throws ends the call, see `statusOf`. */
export type Unary<Request> = (request: Request) => object | Promise<object>;

export function unary<Request>(answer: Unary<Request>): Handler {
  return single<Request>(async (request, call) => {
    call.send(await answer(request));
  });
}

/** Answers one request that writes, or may wait for long: the signal comes when the client gave up. */
export function waiting<Request>(answer: (request: Request, signal: AbortSignal) => Promise<object>): Handler {
  return abortable<Request>(async (request, signal, call) => {
    call.send(await answer(request, signal));
  });
}

/** Answers one request with many messages, as fast as the client takes them. */
export function stream<Request>(answer: (request: Request, signal: AbortSignal) => AsyncIterable<object>): Handler {
  return abortable<Request>(async (request, signal, call) => {
    for await (const message of answer(request, signal)) {
      call.send(message);
      await call.whenRoom();
      if (call.isOver) {
        return;
      }
    }
  });
}

function abortable<Request>(answer: (request: Request, signal: AbortSignal, call: Call) => Promise<void>): Handler {
  return (call) => {
    const over = new AbortController();
    const listener = single<Request>((request) => answer(request, over.signal, call))(call);
    return { ...listener, onGone: () => over.abort() };
  };
}

/** For methods that take one message. */
function single<Request>(answer: (request: Request, call: Call) => Promise<void>): Handler {
  return (call) => {
    let isAsked = false;
    const run = async (message: object): Promise<void> => {
      try {
        // A cast: each method is given the messages that belong to it.
        await answer(message as Request, call);
        call.end();
      } catch (error) {
        call.fail(error);
      }
    };
    return {
      onMessage: (message) => {
        if (!isAsked) {
          isAsked = true;
          void run(message);
        }
      },
      onEnd: () => {
        if (!isAsked) {
          call.fail(new StatusError(status.INTERNAL, 'the call has no message'));
        }
      },
      onGone: () => undefined,
    };
  };
}

/** A call in which both sides send messages until one of them ends it. */
export interface Dialogue {
  /** Resolves when there is room for more. After the end it does nothing. */
  send(message: object): Promise<void>;
  /** Ends the call with an error. */
  fail(error: unknown): void;
}

export interface Listener<Request> {
  onMessage(message: Request): void;
  /** The client sends nothing more. The call ends when this resolves; without it, the call goes on. */
  finish?(): Promise<unknown>;
  /** Whoever ended it. */
  onEnd(): void;
}

const LOOK_INTERVAL_MS = 1000;
/** A member that knows no leader for so long is cut off, or the others are: an election takes less. */
const LOOKS_WITHOUT_LEADER = 5;

export function dialogue<Request>(
  { node }: Pick<Member, 'node'>,
  open: (call: Dialogue) => Listener<Request>,
): Handler {
  return (call) => {
    let isOver = false;
    const end = (close: () => void): void => {
      if (!isOver) {
        isOver = true;
        stopLooking();
        listener.onEnd();
        close();
      }
    };
    const fail = (error: unknown): void => end(() => call.fail(error));
    const send = async (message: object): Promise<void> => {
      if (!isOver) {
        call.send(message);
        await call.whenRoom();
      }
    };
    const listener = open({ send, fail });
    let missed = 0;
    // Clients can ask to be sent away then, and go on elsewhere.
    const needsLeader = call.headers['hasleader'] === 'true';
    const stopLooking = every(LOOK_INTERVAL_MS, () => {
      const codes = node.health().reasons.map(({ code }) => code);
      // A member that catches up or drains still receives changes.
      const isCutOff = codes.some(
        (code) => code !== 'CATCHING_UP' && code !== 'DRAINING' && !HEALTH_WARNINGS.has(code),
      );
      missed = isCutOff ? missed + 1 : 0;
      if ((needsLeader || codes.includes('NOT_MEMBER')) && missed >= LOOKS_WITHOUT_LEADER) {
        fail(new StatusError(status.UNAVAILABLE, 'etcdserver: no leader'));
      }
    });
    return {
      // A cast: each method is given the messages that belong to it.
      onMessage: (message) => listener.onMessage(message as Request),
      onEnd: () => void listener.finish?.().then(() => end(() => call.end())),
      onGone: () => end(() => undefined),
    };
  };
}

/** What a node does for those who use its cluster from elsewhere: clients, and members that do not lead. */

import type { AppliedRequests } from '../apply/change-feed.ts';
import { isWrapped } from '../apply/session-bytes.ts';
import { checkFunction } from '../base/arguments.ts';
import type { Deadline } from '../base/call-options.ts';
import { deadlineSignal } from '../base/deadline-signal.ts';
import { ConsensusError, InvalidRequestError, NotLeaderError, ProtocolError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { encodeEntries } from '../codec/record.ts';
import { isCounter, type LogId, type LogIndex } from '../core/ids.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { Raft } from '../node/raft.ts';
import { thrownOf } from '../ports/apply-function.ts';
import type { PeerRequest, PeerResponse } from '../ports/network.ts';
import type { TraceCarrier } from '../ports/telemetry.ts';
import { clusterStatus } from '../telemetry/cluster-status.ts';
import type { ChangeCall } from './change-call.ts';
import type { ClusterChanges } from './cluster-changes.ts';
import { isCoreLeader, leaderInfo } from './leadership.ts';
import { LedCalls } from './led-calls.ts';
import type { ReadOptions } from './reader.ts';
import { retry } from './retry.ts';

/** What is asked, as it crosses the network. A request or a question comes with it as bytes. */
export type ClusterCall =
  /** `trace`: the span that it is a part of. */
  | { readonly type: 'propose'; readonly trace?: TraceCarrier }
  | ({ readonly type: 'query' } & Pick<ReadOptions, 'consistency' | 'maxAgeMs'>)
  | { readonly type: 'ask' }
  | { readonly type: 'status' }
  /** `null`: where is the node now? The answer is behind the last one that it has. */
  | { readonly type: 'changes'; readonly from: LogIndex | null }
  | ChangeCall;

type CallRequest = Extract<PeerRequest, { type: 'call' }>;
type AnswerOptions = PendingOptions & { readonly signal: AbortSignal };

/** @internal */
export interface ClusterCallsParts {
  readonly node: {
    readonly raft: Raft<unknown, unknown>;
    readonly query: (question: unknown, options: ReadOptions) => Promise<unknown>;
  };
  readonly changes: ClusterChanges;
  readonly log: AppliedRequests;
}

const NOTHING = new Uint8Array(0);

/** Answers what `ConsensusClient.ask` asks, and may wait for something first: until `signal` is aborted, or about as long as `timeoutMs`. */
export type CallHandler<Question> = (
  question: Question,
  options: { readonly signal: AbortSignal; readonly timeoutMs: number },
) => unknown;

/** The options of `onCall`. */
export interface OnCallOptions {
  /**
   * For answers that wait for the cluster: while this node is not ready, their `signal` is aborted with a
   * `NotLeaderError`. When that is thrown, a client asks another node. Default `false`.
   */
  readonly needsLeader?: boolean | undefined;
}

const ANSWER_CALLS_OPTIONS: OptionNames<OnCallOptions> = { needsLeader: 'flag?' };

/** @internal */
export class ClusterCalls {
  /** What the application of this node does for clients. */
  #onAsk: CallHandler<unknown> = () => {
    throw new ProtocolError('the application of this node answers no calls: see onCall');
  };
  readonly #parts: ClusterCallsParts;
  readonly #runtime: Runtime;
  readonly #led: LedCalls;

  constructor(parts: ClusterCallsParts) {
    this.#parts = parts;
    this.#runtime = parts.node.raft.runtime;
    this.#led = new LedCalls(parts.node.raft);
  }

  answerAsksBy(answer: CallHandler<unknown>, options: OnCallOptions = {}): void {
    checkFunction('what answers calls', answer);
    checkOptionNames('onCall', options, ANSWER_CALLS_OPTIONS);
    const whileLed: CallHandler<unknown> = (question, { signal, timeoutMs }) =>
      this.#led.run(signal, (led) => answer(question, { signal: led, timeoutMs }));
    this.#onAsk = options.needsLeader === true ? whileLed : answer;
  }

  /** Has the application of whoever leads answer, and asks again until the deadline when a leader is lost. */
  async call(question: unknown, budget: Deadline): Promise<unknown> {
    const runtime = this.#runtime;
    const { codec, timers } = runtime.context;
    const payload = codec.encodeRequest(question);
    const request = (timeoutMs: number): CallRequest => ({ type: 'call', call: { type: 'ask' }, payload, timeoutMs });
    const answer = await retry({ runtime, budget, mayRetry: isLeaderLost }, async () => {
      if (!isCoreLeader(runtime)) {
        return await runtime.forwarder.relay(request, budget.rest);
      }
      const { signal, release } = deadlineSignal(timers, budget.rest);
      return await this.answer(request(budget.remainingMs), signal).finally(release);
    });
    if (answer.type !== 'answered') {
      throw new ProtocolError(`the leader answered "${answer.type}" to a call`);
    }
    return codec.decodeResponse(answer.payload);
  }

  /** Throws what the caller is to be told. */
  async answer({ call, payload, timeoutMs }: CallRequest, signal: AbortSignal): Promise<PeerResponse> {
    const options = { signal, timeoutMs: Math.max(1, timeoutMs) };
    // A cast: it comes from elsewhere, and what is in it is checked by those who do it.
    const asked = call as unknown as ClusterCall | null;
    switch (asked?.type) {
      case 'propose':
        return await this.#traced(asked.trace, () => this.#propose(payload, options));
      case 'query':
        return this.#told(
          await this.#answerWith(payload, options, (question) => {
            const { consistency, maxAgeMs } = asked;
            return this.#led.run(signal, (led) =>
              this.#parts.node.query(question, { consistency, maxAgeMs, ...options, signal: led }),
            );
          }),
        );
      case 'ask':
        return this.#told(await this.#answerWith(payload, options, (question) => this.#onAsk(question, options)));
      case 'status':
        return this.#told(Buffer.from(JSON.stringify(clusterStatus(this.#parts.node.raft))));
      case 'changes':
        return await this.#changes(asked.from, options);
      case 'change':
        await this.#change(asked, options);
        return this.#told(NOTHING);
      default:
        throw new ProtocolError(`this release of the node has no call ${JSON.stringify(call).slice(0, 100)}`);
    }
  }

  async #traced<T>(carrier: TraceCarrier | undefined, work: () => Promise<T>): Promise<T> {
    const { tracing } = this.#runtime.forwarder;
    // It comes from elsewhere, and may be anything.
    const isCarrier = typeof carrier === 'object' && carrier !== null;
    return await (tracing !== null && isCarrier ? tracing.trace('append', carrier, work) : work());
  }

  /** One attempt, here or on the leader. The bytes go on as they are, and so does the response. */
  async #propose(payload: Uint8Array, options: AnswerOptions): Promise<PeerResponse> {
    const runtime = this.#runtime;
    if (isWrapped(payload) && !runtime.context.stateMachine.supportsSessions) {
      const message = 'the state machine of this cluster survives restarts, but does not store `records`: see its port';
      throw new ProtocolError(`no client can use it: ${message}`);
    }
    const request = (timeoutMs: number): PeerRequest => ({ type: 'propose', payload, timeoutMs });
    const answer = isCoreLeader(runtime)
      ? await runtime.forwarder.answer(
          runtime.context.nodeId,
          { type: 'propose', payload, timeoutMs: options.timeoutMs },
          options.signal,
        )
      : await runtime.forwarder.relay(request, options);
    return answer.type === 'proposed' ? this.#told(answer.response, answer.logId) : answer;
  }

  async #answerWith(
    payload: Uint8Array,
    { signal }: AnswerOptions,
    answer: (question: unknown) => unknown,
  ): Promise<Uint8Array> {
    const { codec, nodeId } = this.#runtime.context;
    // Applications say how they answer when the start has resolved: until then, others are to be asked.
    if (this.#runtime.context.identity.founding !== null) {
      throw new NotLeaderError(nodeId, null, null);
    }
    const question = codec.decode(payload);
    try {
      return codec.encodeResponse(await answer(question));
    } catch (error) {
      // What the application throws for a question is the answer to it, and no breakdown of this node.
      throw ConsensusError.is(error) || signal.aborted ? error : new InvalidRequestError(thrownOf(error));
    }
  }

  /** What was applied from there on; nothing after half the time, so that the answer gets there in time. */
  async #changes(from: LogIndex | null, { signal, timeoutMs }: AnswerOptions): Promise<PeerResponse> {
    const { term, index } = this.#runtime.appliedLogId;
    if (from === null) {
      return await this.#led.run(signal, () => this.#told(NOTHING, { term, index }));
    }
    if (!(isCounter(from) && from > 0)) {
      throw new ProtocolError(`no entry has the index ${JSON.stringify(from)}`);
    }
    try {
      const { requests, nextIndex } = await this.#led.run(signal, (led) =>
        this.#parts.log.read(from, { signal: led, timeoutMs: timeoutMs / 2 }),
      );
      return this.#told(encodeEntries(requests), { term, index: nextIndex - 1 });
    } catch (error) {
      if (ConsensusError.is(error) && error.code === 'TIMEOUT') {
        // A short wait can end before the first periodic check.
        this.#led.assertReady();
        return this.#told(NOTHING, { term, index: from - 1 });
      }
      throw error;
    }
  }

  async #change(call: ChangeCall, options: AnswerOptions): Promise<void> {
    const runtime = this.#runtime;
    const { changes } = this.#parts;
    const { name, args } = call;
    if (!(changes.has(name) && Array.isArray(args) && typeof call.options === 'object')) {
      throw new ProtocolError(`this release of the node can't change a cluster with ${JSON.stringify(call)}`);
    }
    if (isCoreLeader(runtime)) {
      const what = args.map((arg) => JSON.stringify(arg)).join(', ');
      const message = `this node was asked from elsewhere for ${name}(${what.slice(0, 200)})`;
      runtime.context.events.emit({ type: 'action-requested', action: name, message });
    }
    await ofCaller(() => changes.answer(call, options));
  }

  #told(payload: Uint8Array, logId: LogId = this.#runtime.appliedLogId): PeerResponse {
    const runtime = this.#runtime;
    const leader = isCoreLeader(runtime) ? null : (leaderInfo(runtime)?.address ?? null);
    return { type: 'answered', leader, logId, payload };
  }
}

function isLeaderLost(error: unknown): boolean {
  return ConsensusError.is(error) && (error.code === 'NOT_LEADER' || error.code === 'INDETERMINATE');
}

/** What is wrong with the arguments must not look like a breakdown of this node. */
async function ofCaller<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof TypeError || error instanceof RangeError) {
      throw new ProtocolError(error.message, error);
    }
    throw error;
  }
}

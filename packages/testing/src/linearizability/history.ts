/**
 * Recording histories, and their file format: one JSON object per line, in time order.
 *
 * ```json
 * {"type":"invoke","id":0,"at":1.5,"process":"c1","input":{"type":"read"}}
 * {"type":"ok","id":0,"at":2.25,"output":7}
 * ```
 */
import { checkOptions, FUNCTION } from 'zlayer-consensus/toolkit';
import type { Operation, ProcessId } from './operation.ts';

/** The start or end of a call. Both have the same `id`. `at` is in milliseconds and strictly increases. */
export type HistoryEvent<Input, Output> =
  | {
      readonly type: 'invoke';
      readonly id: number;
      readonly at: number;
      readonly process: ProcessId;
      readonly input: Input;
    }
  | { readonly type: 'ok'; readonly id: number; readonly at: number; readonly output: Output }
  | { readonly type: 'failed'; readonly id: number; readonly at: number }
  | { readonly type: 'unknown'; readonly id: number; readonly at: number };

/** Formats an event as one line of JSON, without the trailing newline. */
export function formatEvent(event: HistoryEvent<unknown, unknown>): string {
  return JSON.stringify(event);
}

/** Formats events as JSON Lines, which {@link parseHistory} reads. */
export function formatHistory(events: readonly HistoryEvent<unknown, unknown>[]): string {
  return events.map((event) => `${formatEvent(event)}\n`).join('');
}

/**
 * Parses the output of {@link formatHistory}. An unterminated last line is ignored unless it is complete, because a
 * killed recorder may leave such a line. The types of inputs and outputs are not validated.
 *
 * @throws SyntaxError with the line number if any other line is not an event.
 */
export function parseHistory<Input, Output>(text: string): readonly HistoryEvent<Input, Output>[] {
  const lines = text.split(/\r\n?|\n/);
  // A crash can leave NUL bytes too, but only at the end.
  if (/^\uFFFD*\0?\{\0"/.test(text)) {
    throw new SyntaxError('the history is in UTF-16: save it as UTF-8');
  }
  const events: HistoryEvent<Input, Output>[] = [];
  for (const [index, line] of lines.entries()) {
    // Trimming also removes a byte order mark.
    const json = parseJson(line.trim());
    const isTorn = json === undefined && index === lines.length - 1;
    if (line.trim() === '' || isTorn) {
      continue;
    }
    const event = eventOf(json);
    if (event === null) {
      throw new SyntaxError(`line ${index + 1} of the history is not an event: ${line.slice(0, 80)}`);
    }
    // The caller is responsible for the input and output types.
    events.push(event as HistoryEvent<Input, Output>);
  }
  return events;
}

/**
 * Pairs start and end events into operations. A call without an end event has an unknown outcome.
 *
 * @throws SyntaxError if an ID ends without starting, starts twice, or ends twice.
 */
export function operationsOf<Input, Output>(
  events: readonly HistoryEvent<Input, Output>[],
): readonly Operation<Input, Output>[] {
  const operations: Operation<Input, Output>[] = [];
  const positions = new Map<number, number>();
  const ended = new Set<number>();
  for (const event of events) {
    const position = positions.get(event.id);
    if (event.type === 'invoke') {
      if (position !== undefined) {
        throw new SyntaxError(`operation ${event.id} is called twice`);
      }
      positions.set(event.id, operations.length);
      operations.push({ type: 'unknown', process: event.process, input: event.input, callAt: event.at });
      continue;
    }
    const called = position === undefined ? undefined : operations[position];
    if (position === undefined || called === undefined) {
      throw new SyntaxError(`operation ${event.id} was never called`);
    }
    if (ended.has(event.id)) {
      throw new SyntaxError(`operation ${event.id} ends twice`);
    }
    ended.add(event.id);
    const { process, input, callAt } = called;
    const call = { process, input, callAt };
    if (event.type === 'ok') {
      operations[position] = { ...call, type: 'ok', output: event.output, returnAt: event.at };
    } else if (event.type === 'failed') {
      operations[position] = { ...call, type: 'failed', returnAt: event.at };
    }
  }
  return operations;
}

const END_TYPES: readonly unknown[] = ['ok', 'failed', 'unknown'];

function parseJson(line: string): unknown {
  try {
    return JSON.parse(line);
  } catch {
    return undefined;
  }
}

function eventOf(event: unknown): HistoryEvent<unknown, unknown> | null {
  if (typeof event !== 'object' || event === null) {
    return null;
  }
  const { type, id, at, process } = event as Record<string, unknown>;
  const isCall = type === 'invoke' && (typeof process === 'number' || typeof process === 'string');
  const hasKnownType = isCall || END_TYPES.includes(type);
  const isEvent = hasKnownType && Number.isSafeInteger(id) && typeof at === 'number';
  // Safe: the required fields were checked above.
  return isEvent ? (event as HistoryEvent<unknown, unknown>) : null;
}

/** The minimum distance between two events, one microsecond, so that all events have distinct times. */
const TICK_MS = 0.001;

/** Options of {@link HistoryRecorder}. */
export interface HistoryRecorderOptions<Input, Output> {
  /** A monotonic clock, in milliseconds. By default, events get sequence numbers instead of times. */
  readonly now?: () => number;
  /** Called with each event when it is recorded, for example to append it to a file. */
  readonly onEvent?: (event: HistoryEvent<Input, Output>) => void;
}

/** An operation in flight. Call one of its methods, once. A second call throws a `TypeError`. */
export interface OpenOperation<Output> {
  /** The operation succeeded and returned `output`. */
  ok(output: Output): void;
  /** The operation definitely did not take effect, and never will. */
  fail(): void;
  /** The operation may have taken effect, or may still do so. Equivalent to never ending it. */
  unknown(): void;
}

/**
 * Records the history of one test. Call `invoke` before sending a request, and end the operation after receiving its
 * response. All events stay in memory.
 *
 * ```ts
 * const operation = recorder.invoke('client 1', { type: 'put', key: 'a', value: 1 });
 * try {
 *   await client.write(1);
 *   operation.ok(null);
 * } catch (error) {
 *   if (wasCertainlyNotDone(error)) operation.fail();
 *   else operation.unknown();
 * }
 * ```
 */
export class HistoryRecorder<Input, Output> {
  readonly #now: () => number;
  readonly #onEvent: (event: HistoryEvent<Input, Output>) => void;
  readonly #events: HistoryEvent<Input, Output>[] = [];
  #calls = 0;
  #lastAt = Number.NEGATIVE_INFINITY;

  constructor(options: HistoryRecorderOptions<Input, Output> = {}) {
    checkOptions('HistoryRecorder', options, { now: FUNCTION, onEvent: FUNCTION });
    this.#now = options.now ?? (() => this.#events.length);
    this.#onEvent = options.onEvent ?? (() => {});
  }

  /** Records the start of a call, and returns a handle for recording its outcome. */
  invoke(process: ProcessId, input: Input): OpenOperation<Output> {
    const id = this.#calls;
    this.#calls += 1;
    this.#record({ type: 'invoke', id, at: this.#nextTime(), process, input });
    let isOpen = true;
    const end = (event: HistoryEvent<Input, Output>): void => {
      if (!isOpen) {
        throw new TypeError(`operation ${id} of process ${process} has already ended`);
      }
      isOpen = false;
      this.#record(event);
    };
    return {
      ok: (output) => end({ type: 'ok', id, at: this.#nextTime(), output }),
      fail: () => end({ type: 'failed', id, at: this.#nextTime() }),
      unknown: () => end({ type: 'unknown', id, at: this.#nextTime() }),
    };
  }

  /** All events so far, in order. */
  get events(): readonly HistoryEvent<Input, Output>[] {
    return this.#events;
  }

  /** Returns the history so far. Operations that have not ended have an unknown outcome. */
  operations(): readonly Operation<Input, Output>[] {
    return operationsOf(this.#events);
  }

  /** Returns the events in the format that {@link parseHistory} reads. */
  toJsonLines(): string {
    return formatHistory(this.#events);
  }

  #record(event: HistoryEvent<Input, Output>): void {
    this.#events.push(event);
    this.#onEvent(event);
  }

  #nextTime(): number {
    this.#lastAt = Math.max(this.#now(), this.#lastAt + TICK_MS);
    return this.#lastAt;
  }
}

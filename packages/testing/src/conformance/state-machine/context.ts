/** The fixture interface of the state machine suite, and the context and assertions that its cases share. */

import assert from 'node:assert/strict';
import { type LogIndex, type NodeId, SerializationError, type Term } from 'zlayer-consensus';
import type { AppliedState, Codec, Entry, SnapshotMeta, StateMachine } from 'zlayer-consensus/ports';
import { blankEntry, logId, membershipEntry, normalEntry } from 'zlayer-consensus/ports';
import { runInContext } from '../conformance-suite.ts';
import { markHandled } from '../expect.ts';
import { type CapabilityOptions, type Fixture, LOG_IDENTITY, OTHER_LOG_IDENTITY } from '../fixture.ts';
import { uniformMembership } from '../sample-entries.ts';
import { collect } from '../snapshot-store/context.ts';
import { StoreContext } from '../store-context.ts';
import { type Results, StateDriver } from './state-driver.ts';

/** The storage that a state machine under test uses, with access to the state for comparisons. */
export interface StateMachineFixture<Request, Response> extends Fixture<StateMachine<Request, Response>> {
  /**
   * Returns the whole state of the most recently created state machine, in a form that `deepStrictEqual` can compare.
   */
  readState(): unknown;
}

/**
 * Options of {@link stateMachineSuite}.
 *
 * `persistent` must equal the state machine's `isDurable`: true if the state survives a close and reopen without a
 * snapshot or log. The `corruption` capability does not apply, because a corrupt state is rebuilt from the snapshot and
 * the log.
 */
export interface StateMachineSuiteOptions<Request, Response> extends CapabilityOptions {
  /** Creates an empty fixture. Called once for each state machine that a case uses. */
  create(): StateMachineFixture<Request, Response> | Promise<StateMachineFixture<Request, Response>>;
  /** The codec for requests and responses. */
  readonly codec: Codec<Request, Response>;
  /** Returns the request with the given number. Every request must change the state. */
  makeRequest(number: number): Request;
  /**
   * Returns a request for which the application throws. Pass `null` if there is no such request, or if the exception
   * would stop the node.
   */
  readonly makeFailingRequest: (() => Request) | null;
  /**
   * Number of requests that produce a snapshot of several chunks. Lower it for a slow state machine. Default 10,000.
   */
  readonly manyRequests?: number;
}

/** A state machine under test and its fixture. */
export class Subject<Request, Response> extends StoreContext<
  StateMachine<Request, Response>,
  AppliedState,
  StateMachineFixture<Request, Response>
> {
  readonly #codec: Codec<Request, Response>;
  #driver: StateDriver<Request, Response> | null = null;

  private constructor(fixture: StateMachineFixture<Request, Response>, codec: Codec<Request, Response>) {
    super(fixture);
    this.#codec = codec;
  }

  static open<Request, Response>(
    fixture: StateMachineFixture<Request, Response>,
    codec: Codec<Request, Response>,
  ): Promise<Subject<Request, Response>> {
    const subject = new Subject(fixture, codec);
    return subject.start(() => subject.open());
  }

  /** The driver of the current state machine. */
  get machine(): StateDriver<Request, Response> {
    this.#driver ??= new StateDriver(this.store, this.#codec);
    return this.#driver;
  }

  override async makeNext(): Promise<StateMachine<Request, Response>> {
    await super.makeNext();
    this.#driver = null;
    return this.store;
  }

  /** Calls `apply` synchronously, and converts an exception into a rejection. */
  apply(entries: readonly Entry[]): Promise<Results<Response>> {
    return markHandled((async () => await this.machine.apply(entries))());
  }

  async readState(): Promise<unknown> {
    return structuredClone(await this.fixture.readState());
  }

  /**
   * Opens the state machine with the identity of a different log, as happens after a node's log was restored or
   * replaced.
   */
  async openBesideOtherLog(): Promise<AppliedState> {
    return await this.machine.open(OTHER_LOG_IDENTITY);
  }

  async open(): Promise<AppliedState> {
    return await this.machine.open(LOG_IDENTITY);
  }

  /** Opens a second state machine on the same fixture without closing the current one. */
  async openBeside(): Promise<void> {
    const second = await this.beside();
    await second.open(LOG_IDENTITY);
  }
}

/** Provides a case with one state machine, further ones on demand, and sample entries. */
export class StateMachineContext<Request, Response> {
  readonly subject: Subject<Request, Response>;
  readonly #options: StateMachineSuiteOptions<Request, Response>;
  readonly #codec: Codec<Request, Response>;
  readonly #subjects: Subject<Request, Response>[];

  private constructor(options: StateMachineSuiteOptions<Request, Response>, subject: Subject<Request, Response>) {
    this.#options = options;
    this.#codec = rejectUndecodable(options.codec);
    this.subject = subject;
    this.#subjects = [subject];
  }

  static async create<Request, Response>(
    options: StateMachineSuiteOptions<Request, Response>,
  ): Promise<StateMachineContext<Request, Response>> {
    const subject = await Subject.open(await options.create(), rejectUndecodable(options.codec));
    return new StateMachineContext(options, subject);
  }

  /** Opens another state machine on a new fixture. */
  async another(): Promise<Subject<Request, Response>> {
    const subject = await Subject.open(await this.#options.create(), this.#codec);
    this.#subjects.push(subject);
    return subject;
  }

  get manyRequests(): number {
    return this.#options.manyRequests ?? 10_000;
  }

  /** The `persistent` option of the suite. */
  get isPersistent(): boolean {
    return this.#options.persistent;
  }

  /** Runs a check in a separate context with new fixtures. */
  async withNewContext<Result>(
    check: (context: StateMachineContext<Request, Response>) => Promise<Result>,
  ): Promise<Result> {
    return await runInContext(check, () => StateMachineContext.create(this.#options));
  }

  /** Opens another state machine and applies the entries to it. */
  async anotherWith(entries: readonly Entry[]): Promise<Subject<Request, Response>> {
    const subject = await this.another();
    await subject.apply(entries);
    return subject;
  }

  request(term: Term, index: LogIndex): Entry {
    return this.#normal(term, index, this.#codec.encodeRequest(this.#options.makeRequest(index)));
  }

  /** Requests at `[fromIndex, toIndex)`. */
  requests(term: Term, fromIndex: LogIndex, toIndex: LogIndex): Entry[] {
    return Array.from({ length: toIndex - fromIndex }, (_, offset) => this.request(term, fromIndex + offset));
  }

  failingRequest(term: Term, index: LogIndex): Entry {
    const { makeFailingRequest } = this.#options;
    assert.ok(makeFailingRequest !== null, 'this case requires makeFailingRequest');
    return this.#normal(term, index, this.#codec.encodeRequest(makeFailingRequest()));
  }

  undecodableRequest(term: Term, index: LogIndex): Entry {
    return this.#normal(term, index, UNDECODABLE.slice());
  }

  blank(term: Term, index: LogIndex): Entry {
    return blankEntry(logId(term, index), timeOf(index));
  }

  membership(term: Term, index: LogIndex, voters: readonly NodeId[]): Entry {
    return membershipEntry(logId(term, index), timeOf(index), uniformMembership(voters));
  }

  /** Entries 1 to 60, of all kinds. */
  history(): Entry[] {
    return [
      this.membership(1, 1, [1]),
      this.blank(1, 2),
      ...this.requests(1, 3, 30),
      this.membership(1, 30, [1, 2, 3]),
      ...this.requests(2, 31, 60),
      this.blank(2, 60),
    ];
  }

  async close(): Promise<void> {
    for (const subject of this.#subjects) {
      await subject.close();
    }
  }

  #normal(term: Term, index: LogIndex, payload: Uint8Array): Entry {
    return normalEntry(logId(term, index), timeOf(index), payload);
  }
}

function timeOf(index: LogIndex): number {
  return 1_700_000_000_000 + 10 * index;
}

/** A payload that the suite's codec always rejects, even if the application's codec could decode it. */
const UNDECODABLE: Uint8Array = new TextEncoder().encode('an undecodable request');

function rejectUndecodable<Request, Response>(codec: Codec<Request, Response>): Codec<Request, Response> {
  return {
    id: codec.id,
    encodeRequest: (request) => codec.encodeRequest(request),
    decodeRequest: (bytes) => {
      if (Buffer.compare(bytes, UNDECODABLE) === 0) {
        throw new SerializationError('cannot decode the request');
      }
      return codec.decodeRequest(bytes);
    },
    encodeResponse: (response) => codec.encodeResponse(response),
    decodeResponse: (bytes) => codec.decodeResponse(bytes),
  };
}

/** A snapshot as it is sent between nodes. */
export interface TakenSnapshot {
  readonly meta: SnapshotMeta;
  readonly codecId: string;
  readonly bytes: Uint8Array;
}

/** Builds a snapshot as a node does. */
export async function takeSnapshot(machine: Pick<StateDriver<never, unknown>, 'snapshot'>): Promise<TakenSnapshot> {
  const view = await machine.snapshot();
  try {
    return { meta: metaOf(view), codecId: view.codecId, bytes: await collect(view.chunks()) };
  } finally {
    await view.close();
  }
}

/** Returns the checksum of the state as a string, or `null` if the state machine does not compute checksums. */
export async function checksumOf(
  machine: Pick<StateDriver<never, unknown>, 'snapshot' | 'replicated'>,
): Promise<string | null> {
  if (machine.replicated.checksum !== undefined) {
    const result = await machine.replicated.checksum();
    return result && `${result.checksum.method} ${result.checksum.value}`;
  }
  const view = await machine.snapshot();
  try {
    await collect(view.chunks());
    const checksum = view.checksum();
    return checksum === null ? null : `${checksum.method} ${checksum.value}`;
  } finally {
    await view.close();
  }
}

export function metaOf({ applied }: { readonly applied: AppliedState }): SnapshotMeta {
  const { lastApplied, lastTimeMs, membership } = applied;
  const id = `${lastApplied.term}:${lastApplied.index}`;
  return { id, lastLogId: lastApplied, lastTimeMs, membership };
}

/** Splits bytes into chunks of the given size. */
export async function* inChunks(bytes: Uint8Array, chunkBytes: number): AsyncGenerator<Uint8Array, void> {
  for (let start = 0; start < bytes.byteLength; start += chunkBytes) {
    yield bytes.slice(start, start + chunkBytes);
  }
}

export function expectApplied(actual: AppliedState, expected: AppliedState): void {
  assert.deepEqual(structuredClone(actual), structuredClone(expected));
}

/** Returns what `applied()` must report after these entries, which must include a membership entry. */
export function appliedOf(entries: readonly Entry[]): AppliedState {
  const last = entries.at(-1);
  const change = entries.findLast(({ membership }) => membership !== null);
  assert.ok(
    last !== undefined && change !== undefined && change.membership !== null,
    'the entries must include a membership entry',
  );
  return {
    lastApplied: last.logId,
    lastTimeMs: last.timeMs,
    membership: { logId: change.logId, membership: change.membership },
  };
}

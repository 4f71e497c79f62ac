/** The fixture interface of the log store suite, and the context and assertions that its cases share. */
import assert from 'node:assert/strict';
import type { LogIndex } from 'zlayer-consensus';
import type { Entry, LogStore, LogStoreOpenOptions, LogStoreState } from 'zlayer-consensus/ports';
import { INITIAL_HARD_STATE, lastIndexOf, NO_LOG_ID } from 'zlayer-consensus/ports';
import { runInContext } from '../conformance-suite.ts';
import { markHandled } from '../expect.ts';
import type { CapabilityOptions, Fixture } from '../fixture.ts';
import { methodOf, StoreContext } from '../store-context.ts';
import type { FoundLog } from './log-model.ts';
import { describeFound, describeWrite, issueWrite, LogModel, type LogWrite, type OpenedLog } from './log-model.ts';

/** Describes the corruption that a {@link LogStoreFixture} must inject. */
export interface LogStoreCorruption {
  /** The data to corrupt: the entry at `index`, or the most recently saved version of another part. */
  readonly part: 'entry' | 'hard-state' | 'identity' | 'last-purged';
  /** Index of the entry. 0 for other parts. */
  readonly index: LogIndex;
  /** `flip` inverts one bit of the part. `remove` deletes the part and nothing else. */
  readonly type: 'flip' | 'remove';
  /** Selects the bit to flip. */
  readonly seed: number;
}

/** The storage that a log store under test uses. */
export interface LogStoreFixture extends Fixture<LogStore> {
  /**
   * Corrupts stored data. Required by the `corruption` capability, and called only while no store is open. If the store
   * writes several parts in one record, the whole record may be affected.
   */
  corrupt?(corruption: LogStoreCorruption): void | Promise<void>;
}

/** Options of {@link logStoreSuite}. */
export interface LogStoreSuiteOptions extends CapabilityOptions {
  /** Creates an empty fixture. Called at least once per case. */
  create(): LogStoreFixture | Promise<LogStoreFixture>;
  /** Seed of the random histories. A failure reports the seed that reproduces it. Default 1. */
  readonly seed?: number;
}

/** The options with which the suite opens stores. */
export const OPEN_OPTIONS: LogStoreOpenOptions = {
  nodeId: 7,
  clusterName: 'conformance',
  newInstanceId: 'instance-of-the-first-open',
};

/** The state of a newly created store. */
export const PRISTINE_STATE: LogStoreState = {
  identity: {
    nodeId: OPEN_OPTIONS.nodeId,
    instanceId: OPEN_OPTIONS.newInstanceId,
    clusterId: null,
    clusterName: OPEN_OPTIONS.clusterName,
  },
  hardState: INITIAL_HARD_STATE,
  committed: NO_LOG_ID,
  lastPurged: NO_LOG_ID,
  lastLogId: NO_LOG_ID,
};

/** A byte limit that no case reaches. */
export const NO_BYTE_LIMIT: number = Number.MAX_SAFE_INTEGER;

/** An index that no case reaches, except the one for a restored cluster. */
const FAR_INDEX = 2 ** 40;

/** A log store under test and its fixture. */
export class LogStoreContext extends StoreContext<LogStore, LogStoreState, LogStoreFixture> {
  /** The state that `open` returned. Before the first `open`, it is the state of a new store. */
  state: LogStoreState = PRISTINE_STATE;
  /** Seed of the random histories. */
  readonly seed: number;
  readonly #options: LogStoreSuiteOptions;

  private constructor(options: LogStoreSuiteOptions, fixture: LogStoreFixture) {
    super(fixture);
    this.#options = options;
    this.seed = options.seed ?? 1;
  }

  /** Creates a fixture and opens a store on it. */
  static async create(options: LogStoreSuiteOptions): Promise<LogStoreContext> {
    const context = new LogStoreContext(options, await options.create());
    return await context.start(() => context.open(OPEN_OPTIONS.newInstanceId));
  }

  /** Runs a check in a separate context with a new fixture. */
  async withNewContext<Result>(check: (context: LogStoreContext) => Promise<Result>): Promise<Result> {
    return await runInContext(check, () => LogStoreContext.create(this.#options));
  }

  /** Like `withNewContext`, but does not open the store. */
  async withUnopenedContext<Result>(check: (context: LogStoreContext) => Promise<Result>): Promise<Result> {
    return await runInContext(check, async () =>
      new LogStoreContext(this.#options, await this.#options.create()).start(),
    );
  }

  async open(newInstanceId = 'instance-of-a-later-open'): Promise<LogStoreState> {
    this.state = await this.store.open({ ...OPEN_OPTIONS, newInstanceId });
    return this.state;
  }

  /** The string that corruption errors must contain, or `null` if the fixture has none. */
  get location(): string | null {
    return this.fixture.location ?? null;
  }

  async corrupt(corruption: LogStoreCorruption): Promise<void> {
    await methodOf(this.fixture, 'corrupt')(corruption);
  }

  /** Returns the state from `open` and all entries. */
  async find(): Promise<FoundLog> {
    return { state: this.state, entries: await readAll(this.store) };
  }
}

/** Reads a range page by page. The default range is the whole log. */
export async function readAll(
  store: LogStore,
  fromIndex: LogIndex = 1,
  toIndex: LogIndex = FAR_INDEX,
  maxBytes: number = NO_BYTE_LIMIT,
): Promise<Entry[]> {
  const entries: Entry[] = [];
  let nextIndex = fromIndex;
  while (nextIndex < toIndex) {
    const page = await store.read(nextIndex, toIndex, maxBytes);
    const last = page.at(-1);
    if (last === undefined) {
      break;
    }
    assert.ok(
      lastIndexOf(last) >= nextIndex && last.logId.index < toIndex,
      'read returned an entry outside the requested range',
    );
    entries.push(...page);
    nextIndex = lastIndexOf(last) + 1;
  }
  return entries;
}

/** Formats entries as `term:index`. */
export function idsOf(entries: readonly Entry[]): string[] {
  return entries.map(({ logId: { term, index } }) => `${term}:${index}`);
}

/** Writes that were issued concurrently, and which of them have been acknowledged. */
export class IssuedWrites {
  /** `models[n]` is the log after the first n writes. */
  readonly models: readonly LogModel[];
  readonly promises: readonly Promise<void>[];
  #acknowledged = 0;
  #failure: unknown = null;

  constructor(opened: OpenedLog, before: LogModel, writes: readonly LogWrite[]) {
    this.models = modelsAfter(before, writes);
    this.promises = writes.map((write, position) => {
      const promise = markHandled(issueWrite(opened, write));
      promise.then(
        () => this.#acknowledge(write, position + 1),
        (error: unknown) => {
          this.#failure ??= error;
        },
      );
      return promise;
    });
  }

  /** Number of writes that must be durable: the last one that resolved, and all before it. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** The error of the first write that failed, or `null`. */
  get failure(): unknown {
    return this.#failure;
  }

  get last(): LogModel {
    return this.models.at(-1) ?? new LogModel();
  }

  /** Returns the logs that are valid outcomes of a crash at this moment. */
  possible(): readonly LogModel[] {
    return this.models.slice(this.#acknowledged);
  }

  async settled(): Promise<void> {
    await Promise.allSettled(this.promises);
  }

  async done(): Promise<void> {
    await Promise.all(this.promises);
  }

  #acknowledge({ type }: LogWrite, count: number): void {
    // `saveCommitted` may write lazily, so its promise says nothing about the durability of earlier writes.
    if (type !== 'save-committed') {
      this.#acknowledged = Math.max(this.#acknowledged, count);
    }
  }
}

/** Returns the initial log followed by the log after each write. */
export function modelsAfter(before: LogModel, writes: readonly LogWrite[]): readonly LogModel[] {
  const models = [before];
  let model = before;
  for (const write of writes) {
    model = model.after(write);
    models.push(model);
  }
  return models;
}

/** Asserts that the newly opened store holds one of the `possible` logs (oldest first), and returns that log. */
export async function expectOneOf(context: LogStoreContext, possible: readonly LogModel[]): Promise<LogModel> {
  const found = await context.find();
  const model = possible.findLast((candidate) => candidate.matches(found));
  if (model === undefined) {
    const expected = possible.map((candidate) => `  ${candidate.describe()}`).join('\n');
    assert.fail(
      `the store holds\n  ${describeFound(found)}\nexpected the log after the acknowledged writes${possible.length > 1 ? ' or after a later write' : ''}:\n${expected}`,
    );
  }
  return model;
}

/** Issues the writes sequentially, and returns the resulting log. */
export async function writeAll(
  context: LogStoreContext,
  writes: readonly LogWrite[],
  before: LogModel = new LogModel(),
): Promise<LogModel> {
  let model = before;
  for (const write of writes) {
    await issueWrite(context, write);
    model = model.after(write);
  }
  return model;
}

export function describeWrites(writes: readonly LogWrite[]): string {
  return writes.map(describeWrite).join(', ');
}

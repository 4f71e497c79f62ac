/**
 * Gives SQLite's date functions the time of a `SqlClock`. They read the system's clock, which Node.js cannot replace. So
 * a connection gets replacements for them when that clock is first wrong. These pass the time as an argument to SQLite's
 * own functions, on a scratch connection. A node whose clock is right never has them.
 */
import type { StatementSync } from 'node:sqlite';
import { BusyError } from 'zlayer-consensus';
import { DatabaseSync } from '../system/node-sqlite.ts';
import { skipGap } from './check-statement.ts';
import { recordingError } from './lost-errors.ts';
import { SHORT_LENGTH_MAX } from './prepare.ts';
import { hasResultCode } from './result-codes.ts';
import type { SqlValue } from './sql.ts';
import type { SqlClock, SqlTime } from './sql-clock.ts';

interface DateFunction {
  /** The function of SQLite that computes the result. */
  readonly builtIn: string;
  /** The positions of the arguments that are times. Modifiers follow them. */
  readonly timesAt: readonly number[];
}

const FUNCTIONS: Readonly<Record<string, DateFunction>> = {
  current_date: { builtIn: 'date', timesAt: [0] },
  current_time: { builtIn: 'time', timesAt: [0] },
  current_timestamp: { builtIn: 'datetime', timesAt: [0] },
  date: { builtIn: 'date', timesAt: [0] },
  time: { builtIn: 'time', timesAt: [0] },
  datetime: { builtIn: 'datetime', timesAt: [0] },
  julianday: { builtIn: 'julianday', timesAt: [0] },
  unixepoch: { builtIn: 'unixepoch', timesAt: [0] },
  strftime: { builtIn: 'strftime', timesAt: [1] },
  timediff: { builtIn: 'timediff', timesAt: [0, 1] },
};

const NOW = /^(?:now|subsec(?:ond)?)$/i;
const TIME_ZONE = /^(?:localtime|utc)$/i;
/** The opcodes, apart from `Goto`, with which a program can repeat a step: https://sqlite.org/opcode.html */
const LOOP = /Next|Prev|Yield|Gosub|RowSet/;
const SQLITE_ERROR = 1;
const SQLITE_BUSY = 5;
/** The number of arguments that every version of SQLite permits. */
const ARGUMENTS_MAX = 127;
const EXPLAINED_MAX = 100;

/** One run of a statement. */
export interface TimedRun {
  readonly text: string;
  readonly time: SqlTime;
  /** For each function, the number of its calls that have used the time or the time zone. */
  readonly impureCounts: Map<string, number>;
  /** The result of `findImpureLimits`, once such a call has needed it. */
  limits?: ReadonlyMap<string, number>;
}

const attached = new WeakMap<DatabaseSync, DateFunctions>();

export class DateFunctions {
  readonly #database: DatabaseSync;
  readonly #clock: SqlClock;
  readonly #ownNames: readonly string[];
  #isReplaced = false;
  #running: TimedRun | null = null;
  #readVersion: StatementSync | null = null;
  /** The results of `findImpureLimits`, by schema version and statement. */
  readonly #limits = new Map<string, ReadonlyMap<string, number>>();

  private constructor(database: DatabaseSync, clock: SqlClock, ownNames: readonly string[]) {
    this.#database = database;
    this.#clock = clock;
    this.#ownNames = ownNames.map((name) => name.toLowerCase());
  }

  /** `ownNames` are the application's functions, which are never replaced. */
  static attach(database: DatabaseSync, clock: SqlClock, ownNames: readonly string[]): void {
    attached.set(database, new DateFunctions(database, clock, ownNames));
  }

  /** Hands the object over to the connection's wrapper. Null if the connection has no clock. */
  static take(database: DatabaseSync): DateFunctions | null {
    const functions = attached.get(database) ?? null;
    attached.delete(database);
    return functions;
  }

  /**
   * Fixes the time of a statement, before it is compiled. Returns null if SQLite's own functions serve it.
   * @param onReplaced must discard the statements that were compiled earlier
   */
  start(text: string, onReplaced: () => void): TimedRun | null {
    const time = this.#clock.time();
    if (!this.#isReplaced) {
      if (time === 'system') {
        return null;
      }
      for (const [name, definition] of Object.entries(FUNCTIONS).filter(([each]) => !this.#ownNames.includes(each))) {
        this.#replace(name, definition);
      }
      this.#isReplaced = true;
      onReplaced();
    }
    return { text, time: time === 'system' ? this.#clock.wallMs() : time, impureCounts: new Map() };
  }

  /** Calls `step` with the time of `run`. Runs can nest, and alternate between the rows of an iterator. */
  during<T>(run: TimedRun, step: () => T): T {
    const outer = this.#running;
    this.#running = run;
    try {
      return step();
    } finally {
      this.#running = outer;
    }
  }

  #replace(name: string, definition: DateFunction): void {
    // As in SQLite, the three keywords cannot be used in an index at all, and the others only without the time.
    const options = { deterministic: name === definition.builtIn, useBigIntArguments: true };
    const call = (...values: SqlValue[]): SqlValue => recordingError(() => this.#call(name, definition, values));
    try {
      this.#database.function(name, { ...options, varargs: true }, call);
    } catch (error) {
      if (!hasResultCode(error, SQLITE_BUSY)) {
        throw error;
      }
      // While an iterator is open, SQLite refuses to replace a function, but accepts overloads, which it prefers.
      for (let length = 0; length <= ARGUMENTS_MAX; length += 1) {
        this.#database.function(name, options, Object.defineProperty(call, 'length', { value: length }));
      }
    }
  }

  #call(name: string, { builtIn, timesAt }: DateFunction, given: readonly SqlValue[]): SqlValue {
    // A time that is left out means now.
    const values = given.length === timesAt[0] && builtIn !== 'timediff' ? [...given, 'now'] : [...given];
    const nowAt = timesAt.filter((at) => NOW.test(textOf(values[at])));
    const usesTimeZone = values.slice(Math.max(...timesAt) + 1).some((value) => TIME_ZONE.test(textOf(value)));
    // SQLite itself keeps the three keywords out of indexes and generated columns, and permits them in a CHECK.
    if (name === builtIn && (nowAt.length > 0 || usesTimeZone)) {
      this.#countImpureCall(name);
    }
    for (const at of nowAt) {
      if (textOf(values[at]).length > 'now'.length && builtIn !== 'timediff') {
        values.push('subsec');
      }
      values[at] = new Date(this.#nowMs()).toISOString();
    }
    return evaluate(builtIn, values);
  }

  #nowMs(): number {
    const time = this.#running?.time ?? this.#clock.time();
    if (time === 'unknown') {
      throw new BusyError(
        'clock',
        "this node's clock has jumped, and no leader has told it the cluster's time yet: retry, or use another node",
      );
    }
    return time === 'system' ? this.#clock.wallMs() : time;
  }

  /** Refuses the time in an index, a CHECK constraint or a generated column, with SQLite's own error. */
  #countImpureCall(name: string): void {
    const run = this.#running;
    if (run === null) {
      return;
    }
    const count = (run.impureCounts.get(name) ?? 0) + 1;
    run.impureCounts.set(name, count);
    run.limits ??= this.#explain(run.text);
    if (count > (run.limits.get(name) ?? Number.POSITIVE_INFINITY)) {
      const message = `non-deterministic use of ${name}() in an index, a CHECK constraint or a generated column`;
      throw Object.assign(new Error(message), { errcode: SQLITE_ERROR, errstr: 'SQL logic error' });
    }
  }

  #explain(text: string): ReadonlyMap<string, number> {
    this.#readVersion ??= this.#database.prepare('PRAGMA schema_version');
    const key = `${this.#readVersion.get()?.['schema_version']} ${text}`;
    const limits = this.#limits.get(key) ?? findImpureLimits(this.#database, skipGap(text));
    if (this.#limits.size >= EXPLAINED_MAX) {
      this.#limits.clear();
    }
    if (text.length <= SHORT_LENGTH_MAX) {
      this.#limits.set(key, limits);
    }
    return limits;
  }
}

/**
 * A replacement cannot tell from where it is called, but the compiled statement shows its callers: the opcode `PureFunc`
 * is a call that must not use the time. For each function with such a call, this returns how often the statement can
 * call it from elsewhere. A further use of the time is a forbidden one.
 */
function findImpureLimits(database: DatabaseSync, text: string): ReadonlyMap<string, number> {
  const pureNames = new Set<string>();
  const limits = new Map<string, number>();
  let onceUntil = 0;
  let isTrigger = false;
  // SQLite may call a function while it compiles a statement that is an EXPLAIN already.
  const steps = /^explain\b/i.test(text) ? [] : database.prepare(`EXPLAIN ${text}`).all();
  // The last step of every program jumps back to step 1.
  const hasLoop = steps.some(
    ({ addr, opcode, p2 }) =>
      LOOP.test(String(opcode)) || (opcode === 'Goto' && Number(p2) > 1 && Number(p2) <= Number(addr)),
  );
  for (const [at, { addr, opcode, p2, p4 }] of steps.entries()) {
    const [name = ''] = String(p4).split('(');
    isTrigger ||= addr !== at;
    if (opcode === 'Once') {
      onceUntil = Number(p2);
    } else if (opcode === 'PureFunc') {
      pureNames.add(name);
    } else if (opcode === 'Function') {
      // SQLite evaluates a constant call once, as the last step of a block of its own.
      const isOnce = !isTrigger && (!hasLoop || at + 1 === onceUntil);
      limits.set(name, (limits.get(name) ?? 0) + (isOnce ? 1 : Number.POSITIVE_INFINITY));
    }
  }
  return new Map([...pureNames].map((name) => [name, limits.get(name) ?? 0]));
}

/** SQLite reads a short BLOB as text too. */
function textOf(value: SqlValue | undefined): string {
  if (typeof value === 'string') {
    return value;
  }
  return ArrayBuffer.isView(value) && value.byteLength <= 'subsecond'.length ? new TextDecoder().decode(value) : '';
}

let scratch: DatabaseSync | null = null;
const statements = new Map<string, StatementSync>();

function evaluate(builtIn: string, values: readonly SqlValue[]): SqlValue {
  scratch ??= new DatabaseSync(':memory:');
  const text = `SELECT ${builtIn}(${values.map(() => '?')}) AS value`;
  const statement = statements.get(text) ?? scratch.prepare(text);
  statements.set(text, statement);
  statement.setReadBigInts(true);
  return statement.get(...values)?.['value'] ?? null;
}

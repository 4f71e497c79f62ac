/**
 * A conformance suite expresses the contract of a port as a list of named cases, for any test runner:
 *
 * ```ts
 * const suite = logStoreSuite({ persistent: true, create: createMyFixture });
 * for (const { name, run } of suite) {
 *   test(name, run);
 * }
 * ```
 */

/** One behaviour that an adapter must have. */
export interface ConformanceCase {
  readonly name: string;
  /** Runs the case. Rejects with an `AssertionError`, or with the adapter's own error, if the adapter fails it. */
  readonly run: () => Promise<void>;
}

/**
 * Something that a suite leaves untested: a case that needs an undeclared capability, or a method or property of a port
 * that the cases do not fully test.
 */
export interface NotCovered {
  /** The name of the case, or the port and its member, such as `LogStore.checkFiles`. */
  readonly name: string;
  /** Why it is not covered. For a skipped case, this names the missing option or capability. */
  readonly reason: string;
}

/** The test cases for one adapter. Iterating over the suite yields `cases`. */
export interface ConformanceSuite extends Iterable<ConformanceCase> {
  /** The cases to run. */
  readonly cases: readonly ConformanceCase[];
  /**
   * What remains untested: the skipped cases, followed by the members of the ports that the cases do not fully test.
   */
  readonly notCovered: readonly NotCovered[];
}

/**
 * Registers every case with a test runner: `runSuite(suite, test)`.
 *
 * @param register The runner's function for declaring a test, such as `test` from `node:test`.
 */
export function runSuite(
  cases: Iterable<ConformanceCase>,
  register: (name: string, run: () => Promise<void>) => unknown,
): void {
  for (const { name, run } of cases) {
    register(name, run);
  }
}

/** The objects that a case works with. Each case gets a new context. */
export interface CaseContext {
  /** Releases all resources. Also called when the case fails. */
  close(): Promise<void>;
}

/** Checks, keyed by case name. */
export type Checks<Context> = Readonly<Record<string, (context: Context) => Promise<void>>>;

/** Checks that need the same capabilities. */
export interface CheckGroup<Context> {
  readonly checks: Checks<Context>;
  /** The reason to skip these checks, or `null` if they must pass. */
  readonly skipReason: string | null;
}

/** Builds a suite in which each check runs in its own context. */
export function makeSuite<Context extends CaseContext>(
  groups: readonly CheckGroup<Context>[],
  createContext: () => Promise<Context>,
  untestedMembers: readonly NotCovered[],
): ConformanceSuite {
  const cases: ConformanceCase[] = [];
  const notCovered: NotCovered[] = [];
  for (const { checks, skipReason } of groups) {
    for (const [name, check] of Object.entries(checks)) {
      if (skipReason === null) {
        cases.push({ name, run: () => runInContext(check, createContext) });
      } else {
        notCovered.push({ name, reason: skipReason });
      }
    }
  }
  notCovered.push(...untestedMembers);
  return { cases, notCovered, [Symbol.iterator]: () => cases[Symbol.iterator]() };
}

/** Runs a check in a new context, and always closes the context. */
export async function runInContext<Context extends CaseContext, Result>(
  check: (context: Context) => Promise<Result>,
  createContext: () => Promise<Context>,
): Promise<Result> {
  const context = await createContext();
  let result: Result;
  try {
    result = await check(context);
  } catch (error) {
    // Report the original failure, not a later one from the cleanup.
    await context.close().catch(() => {});
    throw error;
  }
  await context.close();
  return result;
}

/**
 * Runs the planner with every directory and baseline that four files allow, in every state that a database can reach. A
 * file is identified by its number. Changed names and texts are the subject of migration-model.slow.test.ts.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadMigrations, type MigrationSet } from '../src/database/migration-files.ts';
import {
  type AcceptedPlan,
  isMigrationRow,
  type MigrationPlan,
  type MigrationRow,
  planMigrations,
} from '../src/database/migration-plan.ts';
import { scriptOf, sha256 } from './support/migrated-file.ts';

/** In ascending order. */
type Files = readonly number[];

/** The cases of "Wrong results that remain" in the guide that need no edit of a file or of the history. */
const EXCEPTIONS = ['baseline claims too little', 'baseline claims too much', 'latest row was dropped'] as const;
type Exception = (typeof EXCEPTIONS)[number];

interface State {
  readonly tool: 'Prisma' | 'Drizzle';
  /** The files whose effects the tables have. The planner does not see this. */
  readonly effects: Files;
  readonly ownRows: Files;
  readonly toolRows: Files;
  /** The file that the row `zlayer:baseline` names. */
  readonly baselineRow: number | null;
  /** Why our history ends before the latest effect, if the guide lists that reason. */
  readonly exception: Exception | null;
}

interface Release {
  readonly files: Files;
  readonly baseline: number | null;
  readonly set: MigrationSet;
}

const FILES: Files = [1, 2, 3, 4];
const HASHES = new Map(FILES.map((file) => [file, sha256(scriptOf(file))]));
const RELEASES: readonly Release[] = subsetsOf(FILES).flatMap((files) => {
  const scripts = Object.fromEntries(files.map((file) => [file, scriptOf(file)]));
  return [null, ...files].map((baseline) => ({ files, baseline, set: loadMigrations(scripts, baseline?.toString()) }));
});

const lastOf = (files: Files): number => files.at(-1) ?? 0;
const union = (...lists: Files[]): Files => FILES.filter((file) => lists.some((list) => list.includes(file)));
const without = (files: Files, others: Files): Files => files.filter((file) => !others.includes(file));
const includes = (files: Files, others: Files): boolean => without(others, files).length === 0;
const isEqual = (files: Files, others: Files): boolean => files.join() === others.join();
const filesOf = (rows: readonly MigrationRow[]): Files => rows.filter(isMigrationRow).map(({ name }) => Number(name));

function subsetsOf([first, ...rest]: Files): readonly Files[] {
  return first === undefined ? [[]] : subsetsOf(rest).flatMap((files) => [files, [first, ...files]]);
}

/** A new database, imports of which the other tool has recorded any part, and what releases up to 0.5.0 made of those. */
function* initialStates(tool: State['tool']): Iterable<State> {
  for (const effects of subsetsOf(FILES)) {
    for (const toolRows of subsetsOf(effects)) {
      const imported = { tool, effects, ownRows: [], toolRows, baselineRow: null, exception: null };
      yield imported;
      for (const baselineRow of [null, ...effects]) {
        yield { ...imported, ownRows: without(effects, toolRows), baselineRow };
      }
    }
  }
}

/** Between two starts, either history is lost, or the other tool applies a later file. */
function* changesOf(state: State): Iterable<State> {
  const { effects, ownRows, toolRows, exception } = state;
  yield { ...state, ownRows: [], baselineRow: null, exception: null };
  const dropsLatest = ownRows.length > 0 && lastOf(toolRows) > lastOf(ownRows);
  yield { ...state, toolRows: [], exception: dropsLatest ? 'latest row was dropped' : exception };
  for (const file of FILES.filter((each) => each > lastOf(effects))) {
    yield { ...state, effects: [...effects, file], toolRows: [...toolRows, file], exception: null };
  }
}

function planFor({ tool, effects, ownRows, toolRows, baselineRow }: State, { set }: Release): MigrationPlan {
  const hashed = toolRows.map((file) => ({ name: `${file}`, hash: HASHES.get(file) ?? '' }));
  return planMigrations(set, {
    hasTables: effects.length > 0,
    rows: [
      ...ownRows.map((file) => ({ name: `${file}`, text: scriptOf(file) })),
      ...(baselineRow === null ? [] : [{ name: 'zlayer:baseline', text: `${baselineRow}` }]),
    ],
    prisma: tool === 'Prisma' ? hashed : [],
    drizzleHashes: tool === 'Drizzle' ? hashed.map(({ hash }) => hash) : [],
  });
}

/** True if the baseline is set as the guide describes, and nothing in the database contradicts it. */
function isCredibleBaseline({ effects, ownRows, toolRows }: State, { files, baseline }: Release): boolean {
  const isUncontradicted = ownRows.length === 0 && (toolRows.length === 0 || isEqual(toolRows, files));
  return effects.length > 0 && baseline === lastOf(files) && isUncontradicted;
}

/** A rollback, an import, or new files after a complete history. */
function mustStart(state: State, release: Release): boolean {
  const [{ effects, ownRows, toolRows }, { files, baseline }] = [state, release];
  const recorded = union(ownRows, toolRows);
  const isComplete = isEqual(recorded, effects) && ownRows.length > 0;
  const continues = isEqual(files.slice(0, effects.length), effects) && (baseline ?? 0) <= lastOf(effects);
  return (
    effects.length === 0 || includes(recorded, files) || isCredibleBaseline(state, release) || (isComplete && continues)
  );
}

/** Returns null for a correct plan, and the exception for a wrong one. Fails if no exception applies. */
function judge(state: State, release: Release, plan: AcceptedPlan): Exception | null {
  const toRun = filesOf(plan.toRun);
  assert.ok(isEqual(toRun, union(toRun)), 'the plan is not in order');
  if (toRun.some((file) => file <= lastOf(state.effects))) {
    assert.ok(Math.min(...toRun) > lastOf(union(state.ownRows, state.toolRows)), 'a file runs before a recorded one');
    return state.exception ?? assert.fail('a file runs twice or out of order');
  }
  if (!includes(union(state.effects, toRun), release.files)) {
    assert.ok(isCredibleBaseline(state, release), 'a file is skipped');
    assert.match(plan.warnings.join(), /recorded without running/);
    return 'baseline claims too much';
  }
  return null;
}

/** Commits the first transaction of a plan, as `migrate` does. */
function commit(state: State, release: Release, { toRecord, toRun }: AcceptedPlan): State {
  const [recorded, next] = [filesOf(toRecord), filesOf(toRun).slice(0, 1)];
  const baselineRow = toRecord.find((row) => !isMigrationRow(row));
  assert.ok(includes(without(state.effects, state.ownRows), recorded), 'a row is false or exists already');
  assert.ok(baselineRow === undefined || state.baselineRow === null, 'the baseline is recorded twice');
  const [effects, ownRows] = [union(state.effects, next), union(state.ownRows, recorded, next)];
  const exception = isCredibleBaseline(state, release) ? 'baseline claims too little' : state.exception;
  return {
    ...state,
    effects,
    ownRows,
    baselineRow: baselineRow === undefined ? state.baselineRow : Number(baselineRow.text),
    exception: lastOf(ownRows) < lastOf(effects) ? exception : null,
  };
}

/**
 * Every start is interrupted after its first transaction. `migrate` plans again for each transaction, so a start that
 * continues is the same as another start of that release.
 */
function start(state: State, release: Release): { outcome: Exception | 'correct' | 'refused'; after: State } {
  const plan = planFor(state, release);
  if (plan.type === 'refused') {
    assert.ok(!mustStart(state, release), `ordinary work is refused: ${plan.reason}`);
    return { outcome: 'refused', after: state };
  }
  const exception = judge(state, release, plan);
  if (exception !== null) {
    return { outcome: exception, after: state };
  }
  const after = commit(state, release, plan);
  const rest = planFor(after, release);
  assert.deepEqual(rest.type === 'accepted' && [rest.toRecord, rest.toRun], [[], plan.toRun.slice(1)]);
  if (after.ownRows.length > 0 && includes(release.files, after.effects)) {
    assert.ok(includes(after.ownRows, after.toolRows), "the history still depends on the other tool's table");
  }
  return { outcome: 'correct', after };
}

for (const tool of ['Prisma', 'Drizzle'] as const) {
  test(`beside ${tool}, no file runs twice or out of order or is skipped, except as the guide lists`, (t) => {
    const states = new Map<string, State>();
    const add = (state: State): void => void states.set(JSON.stringify(state), state);
    const counts: Record<string, number> = {};
    [...initialStates(tool)].forEach(add);
    // The iterator also visits the states that are added meanwhile.
    for (const [key, state] of states) {
      [...changesOf(state)].forEach(add);
      for (const release of RELEASES) {
        try {
          const { outcome, after } = start(state, release);
          counts[outcome] = (counts[outcome] ?? 0) + 1;
          add(after);
        } catch (error) {
          assert.fail(`the files [${release.files}] with the baseline ${release.baseline} on ${key}: ${error}`);
        }
      }
    }
    t.diagnostic(`${states.size} states, ${states.size * RELEASES.length} starts: ${JSON.stringify(counts)}`);
    assert.deepEqual(Object.keys(counts).sort(), [...EXCEPTIONS, 'correct', 'refused'].sort());
  });
}

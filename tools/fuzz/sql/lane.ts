/** A lane is one caller with its own tables. It runs each unit on a random node and on its plain file, and compares. */
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { inspect, isDeepStrictEqual } from 'node:util';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type Count, Finding } from '../run/target.ts';
import { dumpNode, ExpectedRefusal, type Node, runQuery, runUnit } from './node-calls.ts';
import { PlainFile } from './plain-file.ts';
import type { ReadMethod, Unit } from './statement.ts';
import { Terms } from './terms.ts';
import { Workload } from './workload.ts';

const UNITS_PER_ROUND = 40;
const READ_METHODS: readonly ReadMethod[] = ['all', 'iterate', 'prepare', 'readOnly', 'remote'];

/** A lane with fewer tables and views than this changes its schema whenever it can. */
const RELATIONS_MIN = 3;

/** The documented refusals, and errors that a lane can cause in another one. Over HTTP, only the text identifies them. */
const EXPECTED_REFUSALS = [
  'would delete or change rows',
  'rolled back together',
  'ends without the RELEASE',
  'no such table: sqlite_sequence',
  'leaves kept',
];

export interface LaneDeps {
  /** The running nodes. A restart between two rounds replaces one. */
  readonly nodes: readonly Node[];
  readonly directory: string;
  readonly count: Count;
}

export class Lane {
  /** The units that were committed, and those that were not. */
  readonly counts = { accepted: 0, rejected: 0 };
  readonly #deps: LaneDeps;
  readonly #random: SeededRandom;
  readonly #prefix: string;
  readonly #plain: PlainFile;
  readonly #workload: Workload;
  /** The last two calls, for the report of a difference. */
  #latest: readonly object[] = [];

  constructor(deps: LaneDeps, number: number, random: SeededRandom) {
    this.#deps = deps;
    this.#random = random;
    this.#prefix = `l${number}_`;
    this.#plain = new PlainFile(join(deps.directory, `plain-${number}`), this.#prefix);
    this.#workload = new Workload(new Terms(random, this.#prefix, this.#plain));
  }

  /**
   * Runs units and queries, and then compares all tables on all nodes.
   * @param changesSchema If false, `watch` is checked too. After any lane's schema change, it would report all tables.
   * @throws Finding at the first difference
   */
  async runRound(changesSchema: boolean): Promise<void> {
    const random = this.#random;
    for (let done = 0; done < UNITS_PER_ROUND; done += 1) {
      const schemaShare = this.#plain.relations.length < RELATIONS_MIN ? 1 : 0.45;
      const unit = this.#workload.unit(changesSchema ? schemaShare : 0);
      const checksWatch = !changesSchema && random.chance(0.4);
      await (checksWatch ? this.#compareUnitAndWatch(unit) : this.#compareUnit(unit));
      for (const repair of unit.statements.some(({ type }) => type === 'schema') ? this.#plain.repairs() : []) {
        await this.#compareUnit({ method: 'run', statements: [repair], commits: true });
      }
      if (random.chance(0.5)) {
        await this.#compareQuery();
      }
    }
    const expected = this.#plain.dump();
    for (const node of this.#deps.nodes) {
      this.#expect(`the tables of node ${node.database.node.nodeId}`, await dumpNode(node, this.#prefix), expected);
      this.#deps.count('dumps', 1);
    }
  }

  close(): void {
    this.#plain.close();
  }

  async #compareUnit(unit: Unit): Promise<void> {
    const { count } = this.#deps;
    const node = this.#chooseNode(unit);
    try {
      const outcome = await runUnit(node, unit, (message) => this.#isExpected(message));
      this.#expect('the results', outcome, this.#plain.run(unit));
      this.counts[outcome.end === 'committed' ? 'accepted' : 'rejected'] += 1;
      count(unit.method, 1);
      count('statements', unit.statements.length);
    } catch (error) {
      if (!(error instanceof ExpectedRefusal)) {
        throw error;
      }
      count('skipped', 1);
    }
  }

  /** Checks that `watch` reports each ordinary table whose rows the unit has changed. */
  async #compareUnitAndWatch(unit: Unit): Promise<void> {
    const { database } = this.#random.pick(this.#deps.nodes);
    const before = this.#plain.dump();
    const from = await database.read(() => database.position);
    await this.#compareUnit(unit);
    const after = this.#plain.dump();
    const tables = this.#plain.relations
      .filter(({ name, kind }) => kind === 'table' && after[name] !== before[name])
      .map(({ name }) => name);
    if (tables.length === 0) {
      return;
    }
    await database.read(() => undefined);
    const watch = database.watch(tables, { from });
    // The node has applied the unit, so the event must be ready.
    const event = await Promise.race([watch.next(), setImmediate(null)]);
    await watch.return();
    this.#expect('the watched tables', { tables: event?.value?.tables }, { tables });
    this.#deps.count('watches', 1);
  }

  async #compareQuery(): Promise<void> {
    const statement = this.#workload.query();
    const method = this.#random.pick(READ_METHODS);
    const node = this.#chooseNode({ method, statement });
    this.#expect('the results of a query', await runQuery(node, method, statement), this.#plain.execute(statement));
    this.#deps.count('queries', 1);
  }

  #chooseNode(call: object): Node {
    const node = this.#random.pick(this.#deps.nodes);
    this.#latest = [...this.#latest.slice(-1), { nodeId: node.database.node.nodeId, ...call }];
    return node;
  }

  #isExpected(message: string): boolean {
    // `ALTER TABLE` checks the whole schema, which may have another lane's broken view or trigger.
    const isOtherLanes = new RegExp(`error in (view|trigger) (?!${this.#prefix})`).test(message);
    return isOtherLanes || EXPECTED_REFUSALS.some((words) => message.includes(words));
  }

  #expect(what: string, actual: object, expected: object): void {
    if (isDeepStrictEqual(actual, expected)) {
      return;
    }
    const differences = Object.keys({ ...actual, ...expected })
      .map((field) => ({ field, node: Reflect.get(actual, field), plain: Reflect.get(expected, field) }))
      .filter(({ node, plain }) => !isDeepStrictEqual(node, plain));
    const report = { differences, latest: this.#latest, schema: this.#plain.dump()['schema'] };
    const shown = inspect(report, { depth: 6, maxStringLength: 2500, maxArrayLength: 12, breakLength: 200 });
    throw new Finding(`${what} differ from those of a plain file: ${shown}`);
  }
}

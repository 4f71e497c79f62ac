/** The writes of a lifecycle run, and the check that none was lost or applied twice. */
import { checkLedger, countIds, describeLedger } from '../run/state-checks.ts';
import { Failure } from '../support/failure.ts';

export class Ledger {
  /** By ID. `endMs` is a wall-clock time, so that it can be compared with that of a backup. */
  readonly #writes: { type: 'ok' | 'failed' | 'unknown'; endMs: number }[] = [];

  /** Returns the ID of a new write, whose outcome is unknown until `end`. */
  begin(): number {
    return this.#writes.push({ type: 'unknown', endMs: 0 }) - 1;
  }

  end(id: number, type: 'ok' | 'failed', endMs: number = Date.now()): void {
    this.#writes[id] = { type, endMs };
  }

  /**
   * @param ids The writes in a state, which must have all that were acknowledged before `asOfMs`.
   * @throws Failure
   */
  check(source: string, ids: readonly number[], asOfMs: number): void {
    const operations = this.#writes.map(({ type, endMs }) => ({
      type: type === 'ok' && endMs >= asOfMs ? ('unknown' as const) : type,
      input: { type: 'write' },
    }));
    const problems = describeLedger(checkLedger(operations, countIds(ids)));
    if (problems.length > 0) {
      throw new Failure('violation', `in ${source}, ${problems.join('; ')}`);
    }
  }

  /** Continues from a restored state: its writes must stay, and no earlier one may appear. */
  resetTo(ids: readonly number[]): void {
    const restored = new Set(ids);
    for (const id of this.#writes.keys()) {
      this.end(id, restored.has(id) ? 'ok' : 'failed', 0);
    }
  }
}

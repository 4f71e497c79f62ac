/** Tracks the issued and acknowledged proposals of all processes that use one ledger in succession. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import type { Checked } from '../support/crash-run.ts';
import type { Report } from '../support/victim.ts';
import { IDS_PER_PROCESS, type LedgerRow, ledgerRequest } from './ledger.ts';

export class LedgerAccount {
  /** Issued proposals in call order, without those known to be absent from the log. */
  #called: number[] = [];
  readonly #acknowledged = new Set<number>();
  /** The number of proposals acknowledged to the latest process. */
  #newCount = 0;

  /** Adds the reports of a killed process. */
  add(reports: readonly Report[]): void {
    const before = this.#acknowledged.size;
    for (const { name, number } of reports) {
      if (name === 'call propose') {
        this.#called.push(number);
      }
      if (name === 'done propose') {
        this.#acknowledged.add(number);
      }
    }
    this.#newCount = this.#acknowledged.size - before;
  }

  /** @throws AssertionError if a proposal is lost, phantom, duplicated, altered or out of order */
  check(rows: ReadonlyMap<number, LedgerRow>): Checked {
    const found = [...rows.keys()].sort((a, b) => a - b);
    for (const id of this.#acknowledged) {
      assert.ok(rows.has(id), `acknowledged proposal ${id} is lost`);
    }
    let lastIndex = 0;
    for (const id of found) {
      const { checksum, times, index } = rows.get(id) ?? { checksum: 0, times: 0, index: 0 };
      assert.equal(times, 1, `proposal ${id} was applied ${times} times`);
      assert.equal(checksum, crc32(ledgerRequest(id).payload), `proposal ${id} has a different payload`);
      assert.ok(index > lastIndex, `proposal ${id} at index ${index} precedes an earlier proposal at ${lastIndex}`);
      lastIndex = index;
    }
    const present = this.#called.filter((id) => rows.has(id));
    assert.deepEqual(found, present, 'a proposal was applied but never issued');
    checkPrefixes(present);
    this.#called = present;
    // A proposal that survived one crash must survive all later ones.
    const unacknowledged = present.length - this.#acknowledged.size;
    for (const id of present) {
      this.#acknowledged.add(id);
    }
    return { acknowledged: this.#newCount, unacknowledged };
  }
}

/** A process proposes in ID order, so its surviving proposals must form a prefix. */
function checkPrefixes(present: readonly number[]): void {
  for (const [position, id] of present.entries()) {
    const isFirst = id % IDS_PER_PROCESS === 1;
    assert.ok(isFirst || present[position - 1] === id - 1, `proposal ${id} was applied, but its predecessor was not`);
  }
}

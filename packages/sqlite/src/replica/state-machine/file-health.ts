/**
 * Reports the health reasons that concern a node's database file. If SQLite reports corruption, it also starts a scrub
 * (file/scrub.ts), which shows whether a page is damaged.
 */
import { withoutCaller } from 'zlayer-consensus/toolkit';
import type { ReplicaFile } from '../../file/replica-file.ts';
import { type ScrubTarget, scrubFile } from '../../file/scrub.ts';
import { describeSuspectIndexes } from '../../sql/index-versions.ts';
import { SQLITE_CORRUPT } from '../../sql/unreadable-schema.ts';

/** The health reasons that concern the file. */
export type FileHealthCode = 'SCHEMA_UNREADABLE' | 'LARGE_WAL' | 'INDEX_VERSION_DIFFERS';

export interface HealthReporter {
  /** Raises a health reason, or with null, withdraws it. `problem` completes a sentence that begins with "node 1". */
  reportHealth?(code: FileHealthCode, problem: string | null): void;
}

export class FileHealth {
  readonly #scrubTarget: ScrubTarget;
  readonly #onScrubFailure: (cause: unknown) => void;
  /** The latest arguments of `report`. */
  readonly #problems = new Map<FileHealthCode, string | null>();
  #reporter: HealthReporter | null = null;
  /** Why SQLite cannot parse the schema. */
  #schemaProblem: string | null = null;
  #isScrubbing = false;

  constructor(scrubTarget: ScrubTarget, onScrubFailure: (cause: unknown) => void) {
    this.#scrubTarget = scrubTarget;
    this.#onScrubFailure = onScrubFailure;
  }

  /** Passes the current problems to `reporter`, and from then on each change. */
  connect(reporter: HealthReporter): void {
    this.#reporter = reporter;
    for (const [code, problem] of this.#problems) {
      reporter.reportHealth?.(code, problem);
    }
  }

  report(code: FileHealthCode, problem: string | null): void {
    const reported = this.#problems.get(code) ?? null;
    if (problem !== reported) {
      this.#problems.set(code, problem);
      this.#reporter?.reportHealth?.(code, problem);
    }
  }

  /** Records whether the schema is unreadable at the start. That needs no scrub, since the start has read all pages. */
  onRecovered(file: ReplicaFile): void {
    this.#schemaProblem = schemaProblemOf(file);
  }

  /** Checks the schema and the indexes. `file` is null if the database is closed. */
  check(file: ReplicaFile | null): void {
    const before = this.#schemaProblem;
    const problem = schemaProblemOf(file);
    this.#schemaProblem = problem;
    if (problem === null) {
      this.report('SCHEMA_UNREADABLE', null);
      this.#checkIndexes(file);
      return;
    }
    const advice = 'give it the functions, the extensions and the Node.js of the node that has changed the schema';
    this.report('SCHEMA_UNREADABLE', `keeps replicating, but its SQL fails with "${problem}": ${advice}`);
    if (problem !== before) {
      this.#scrub();
    }
  }

  /**
   * Starts verifying the whole file if SQLite has reported corruption. Verifying only the pages that a batch changes
   * would miss the damage: SQLite fails before changing a page that it cannot parse.
   */
  onTransactionError(error: unknown): void {
    // While the schema cannot be parsed, every transaction fails with `SQLITE_CORRUPT`, even if no page is damaged.
    if (Object(error).errcode === SQLITE_CORRUPT && this.#schemaProblem === null) {
      this.#scrub();
    }
  }

  #checkIndexes(file: ReplicaFile | null): void {
    try {
      const indexes = file?.connection.computedIndexes() ?? [];
      this.report('INDEX_VERSION_DIFFERS', describeSuspectIndexes(indexes));
    } catch (error) {
      // Replication does not depend on the query for the indexes, so the error is not rethrown. If the cause is a
      // damaged page, `#scrub` finds that page and marks the file for replacement.
      this.report('INDEX_VERSION_DIFFERS', `cannot read which versions of SQLite have written its indexes: ${error}`);
      if (Object(error).errcode === SQLITE_CORRUPT) {
        this.#scrub();
      }
    }
  }

  #scrub(): void {
    if (this.#isScrubbing) {
      return;
    }
    this.#isScrubbing = true;
    void withoutCaller(() => scrubFile(this.#scrubTarget))
      .catch(this.#onScrubFailure)
      .finally(() => {
        this.#isScrubbing = false;
      });
  }
}

function schemaProblemOf(file: ReplicaFile | null): string | null {
  return file?.schemaError?.message ?? null;
}

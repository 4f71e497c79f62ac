/** What a look at stored data brought up. */
import type { LogIndex } from '../core/ids.ts';

/** What a check found. */
export interface StorageIssue {
  /**
   * - `damage`: something that was stored is missing, changed, or contradicts the rest.
   * - `note`: nothing is lost, but somebody may want to know.
   */
  readonly severity: 'corruption' | 'note';
  /** The file or directory it is in. */
  readonly file: string;
  /** The first entry it concerns; `null` when it is not about entries. */
  readonly index: LogIndex | null;
  readonly problem: string;
}

export function hasDamage(issues: readonly StorageIssue[]): boolean {
  return issues.some(({ severity }) => severity === 'corruption');
}

/** On one line, for messages. */
export function findingText({ file, index, problem }: StorageIssue): string {
  return index === null ? `${file}: ${problem}` : `${file}, index ${index}: ${problem}`;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

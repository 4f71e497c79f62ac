/** `GroupClient.resumeEffects`: ends the hold of all groups that were restored with `effects: 'hold'`. */

import { checkOptions, Deadline, POSITIVE, SIGNAL, STRING } from 'zlayer-consensus/toolkit';
import type { BatchDeps } from './batch.ts';
import type { Operations } from './protocol.ts';

/** The options of `GroupClient.resumeEffects`. */
export interface ResumeOptions {
  /** Only the groups of this kind. Default: all. */
  readonly kind?: string | undefined;
  /** The time limit of each call to a host, in ms. Default 30,000. */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** The result of `GroupClient.resumeEffects`. */
export interface ResumeReport {
  /** The number of groups whose hold this call has ended. */
  readonly groupCount: number;
}

const CONCURRENCY = 4;

/** @internal */
export async function resumeGroups(
  deps: Pick<BatchDeps, 'clock' | 'operate'>,
  options: ResumeOptions,
): Promise<ResumeReport> {
  checkOptions('resumeEffects', options, { kind: STRING, timeoutMs: POSITIVE, signal: SIGNAL });
  const { kind, signal, timeoutMs = 30_000 } = options;
  const newDeadline = (): Deadline => new Deadline(deps.clock, { signal }, timeoutMs);
  let groupCount = 0;
  let after: number | null = 0;
  while (after !== null) {
    const { names, next }: Operations['read-names'][1] = await deps.operate(
      'read-names',
      { after, force: false },
      newDeadline(),
    );
    const selected = names.filter((name) => kind === undefined || name.kind === kind);
    for (let from = 0; from < selected.length; from += CONCURRENCY) {
      const calls = selected
        .slice(from, from + CONCURRENCY)
        .map((name) => deps.operate('resume-effects', name, newDeadline()));
      groupCount += (await Promise.all(calls)).filter((wasHeld) => wasHeld).length;
    }
    after = next;
  }
  return { groupCount };
}

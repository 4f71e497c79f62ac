/** The states of a verdict, as the situations of a workload. */

import { mayBeSource, type Verdict } from '../../packages/consensus/src/base/verdict.ts';

export const VERDICT_SITUATIONS = [
  'verdict: trusted',
  'verdict: trusted copy',
  'verdict: split',
  'verdict: split copy',
  'verdict: split copy, original saved',
  'verdict: fenced',
  'verdict: fenced copy',
  'verdict: fenced copy, original saved',
  'fence: not saved',
  'fence: saved',
  'fence: being replaced',
] as const;

export type VerdictSituation = (typeof VERDICT_SITUATIONS)[number];

/** Returns the state of the verdict and, for a fenced node, how far its replacement has come. */
export function situationsOf(verdict: Verdict): VerdictSituation[] {
  const { standing, origin } = verdict;
  if (standing.type === 'trusted') {
    return [origin.type === 'own' ? 'verdict: trusted' : 'verdict: trusted copy'];
  }
  const copy = mayBeSource(verdict) ? ' copy' : ' copy, original saved';
  const state = `verdict: ${standing.type}${origin.type === 'own' ? '' : copy}` as const;
  if (standing.type === 'split') {
    return [state];
  }
  if (standing.savedAs === null) {
    return [state, 'fence: not saved'];
  }
  const step = standing.source === null ? 'saved' : 'being replaced';
  return [state, `fence: ${step}`];
}

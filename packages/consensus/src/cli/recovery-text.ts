/** What a recovery changes and what that means, as text. */

import type { NodeId } from '../index.ts';
import type { RecoveryPlan, RecoveryState, SkippedEntry } from '../offline/index.ts';
import { countOf, headedTable, indented, table, wrapped } from './layout.ts';
import { payloadText } from './payload-text.ts';
import { entriesText, nodesText, positionText, timeText, votersText } from './values.ts';

const WIDTH = 100;

/** Of a request that is left out. */
const PAYLOAD_CHARACTERS = 500;

/** Shared by `restore` and `recover-quorum`. */
export const BUMP_INDEX_OPTION = {
  name: 'bump-index',
  value: 'INDEX',
  text: 'continue the log after it (the time in microseconds)',
} as const;

export function bumpText(bumpIndex: number): string {
  return bumpIndex === 0
    ? 'not bumped, so positions and fencing tokens will repeat'
    : `bumped to ${bumpIndex} at the first start; earlier positions are compacted`;
}

export function recoveryText(plan: RecoveryPlan, outcome: 'done' | 'dry-run' | 'declined'): string {
  const { directory, nodeId, before, after } = plan;
  if (outcome === 'declined') {
    return `Nothing was changed in ${directory}`;
  }
  const isDone = outcome === 'done';
  const newId = isDone ? (after.identity.clusterId ?? 'none') : 'a new one';
  const ids = table([
    ['old cluster id', before.identity.clusterId ?? 'none'],
    ['new cluster id', newId],
  ]);
  return [
    `${isDone ? 'Made' : 'Would make'} node ${nodeId} in ${directory} the only voter of a new cluster`,
    indented(changesText(plan)),
    indented(ids),
    meaning(plan),
  ].join('\n\n');
}

function changesText({ nodeId, before, after }: RecoveryPlan): string {
  const row = (name: string, show: (state: RecoveryState) => string): string[] => [name, show(before), show(after)];
  return headedTable(
    ['', 'before', 'after'],
    [
      row('voters', ({ membership }) => votersText(membership)),
      row('address', ({ membership }) => membership.nodes.get(nodeId)?.addr ?? 'not known'),
      row('term', ({ hardState }) => String(hardState.term)),
      row('last entry', ({ lastLogId }) => positionText(lastLogId)),
      row('committed', ({ committed }) => positionText(committed)),
    ],
  );
}

/** What may be lost, what may come back, who is shut out, and what to do next. */
function meaning(plan: RecoveryPlan): string {
  const { nodeId, before, after, bumpIndex, resurrected, lostMembers, isLogDiscarded, skipped } = plan;
  const lost = nodesText(lostMembers);
  const isAlone = lostMembers.length === 0;
  const points = [
    ...(skipped === null ? [] : [skippedText(skipped)]),
    ...(isAlone ? [] : [lossText(nodeId, lost)]),
    ...(before.hardState.lostUpTo === null
      ? []
      : [`Node ${nodeId} may have lost entries that it acknowledged, so it may lack writes that it once had.`]),
    resurrected === null
      ? 'Brought back: nothing; all entries are known to be committed.'
      : `Brought back: ${entriesText(resurrected.fromIndex, resurrected.toIndex)} (${countOf(resurrected.toIndex - resurrected.fromIndex, 'entry', 'entries')}) may never have been committed, and take effect now. Callers may have been told that they failed.`,
    ...(isAlone
      ? []
      : [
          `Shut out: ${lost}. They and this node refuse each other. Stop them, should they come back: a majority of them goes on as a cluster of its own, and says so in its log and health(). Remove their data before they join again.`,
        ]),
    `Changed in the log, in one write: identity, hard state and committed position; appended: ${entriesText(before.lastLogId.index + 1, after.lastLogId.index + 1)}.${isLogDiscarded ? ' Removed: the entries, which a snapshot was about to replace.' : ` ${skipped === null ? 'No' : 'No other'} entry is changed or removed.`}`,
    `Log index: ${bumpText(bumpIndex)}.`,
    `Next: start node ${nodeId}, check what it serves, and add further nodes with empty directories and ids that were never used.`,
  ];
  return points.map((point) => wrapped(`- ${point}`, WIDTH).replaceAll('\n', '\n  ')).join('\n');
}

function lossText(nodeId: NodeId, lost: string): string {
  return `Lost: writes that ${lost} acknowledged and that never reached node ${nodeId}. If one of them survives, stop here: let 'zlayer-consensus compare' say which of them reaches furthest, and recover that one.`;
}

/** Callers may have been told anything: some node may have applied it. */
function skippedText({ logId, timeMs, payload }: SkippedEntry): string {
  const request = payloadText(payload, PAYLOAD_CHARACTERS);
  return `Left out, and lost: the request of entry ${positionText(logId)}, appended at ${timeText(timeMs)}: ${request}. What its caller was told of it, and what a node made of it that could apply it, no longer counts.`;
}

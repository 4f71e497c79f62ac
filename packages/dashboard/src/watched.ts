/** Accumulates the lines of the status stream into what the page shows. */
import type { NodeUpdate, StatusUpdate } from 'zlayer-consensus/operations';
import { addInterval, countingStatus, type Interval } from './command-rates.ts';

/** The events and samples of one node. */
export type Recorded = Pick<NodeUpdate, 'history' | 'samples'>;

export interface Watched {
  readonly latest: StatusUpdate;
  readonly own: Recorded;
  readonly leader: Recorded;
  /** The recent calls of commands. */
  readonly intervals: readonly Interval[];
}

/** The page keeps as many events and samples as a node retains. */
const HISTORY_MAX = 200;
const SAMPLES_MAX = 300;

const NOTHING: Recorded = { history: [], samples: [] };

/**
 * Adds a line of the stream to what has been received.
 * @param isFirst True for the first line of a stream. That line contains everything that the nodes have retained, and
 * may come from another process than the line before it
 */
export function accumulate(received: Watched | null, latest: StatusUpdate, isFirst: boolean = false): Watched {
  const before = isFirst ? null : received;
  const isSameLeader = before !== null && before.latest.leader?.status.term === latest.leader?.status.term;
  return {
    latest,
    own: append(before?.own ?? NOTHING, latest),
    leader: append(isSameLeader ? before.leader : NOTHING, latest.leader ?? NOTHING),
    intervals: addInterval(received?.intervals ?? [], before && countingStatus(before.latest), countingStatus(latest)),
  };
}

function append(before: Recorded, { history, samples }: Recorded): Recorded {
  return {
    history: [...before.history, ...history].slice(-HISTORY_MAX),
    samples: [...before.samples, ...samples].slice(-SAMPLES_MAX),
  };
}

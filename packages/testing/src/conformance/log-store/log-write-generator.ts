/** Generates random log writes of the kind that a node issues. */
import type { LogId, LogIndex, Term } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { blankEntry, lastIndexOf, lastLogIdOf, logId, membershipEntry, normalEntry } from 'zlayer-consensus/ports';
import type { SeededRandom } from '../../seeded-random.ts';
import { sampleBytes } from '../expect.ts';
import { jointMembership } from '../sample-entries.ts';
import type { LogModel, LogWrite } from './log-model.ts';

const WEIGHTS: Readonly<Record<LogWrite['type'], number>> = {
  append: 50,
  truncate: 12,
  purge: 12,
  'save-hard-state': 15,
  'save-committed': 8,
  'save-identity': 3,
};

const PAYLOAD_BYTES: readonly number[] = [0, 1, 16, 16, 100, 100, 1000, 20_000];

const REQUEST_COUNTS: readonly number[] = [1, 1, 1, 2, 3, 5, 300];

/** Generates a valid sequence of random writes in which all entries are distinct. */
export class LogWriteGenerator {
  readonly #random: SeededRandom;
  #entryCount = 0;

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  /** Returns a write that is valid for the given log. */
  next(model: LogModel): LogWrite {
    const random = this.#random;
    const type = random.weighted(WEIGHTS);
    switch (type) {
      case 'append':
        return { type, entries: this.#entries(model) };
      case 'truncate':
        return { type, fromIndex: this.#truncateFrom(model) };
      case 'purge':
        return { type, upTo: this.#purgeTo(model) };
      case 'save-hard-state': {
        const { term, votedFor } = model.hardState;
        const isLater = votedFor !== null || random.chance(0.7);
        const nextTerm = isLater ? term + random.integer(1, 3) : term;
        const hardState = {
          term: nextTerm,
          votedFor: random.pick([null, 1, 7]),
          promiseMs: (nextTerm % 2) * 1500,
          lostUpTo: null,
        };
        return { type, hardState };
      }
      case 'save-committed':
        return { type, committed: this.#committed(model) };
      case 'save-identity':
        return { type, clusterId: 'cluster-1' };
    }
  }

  #entries(model: LogModel): Entry[] {
    const random = this.#random;
    const entries: Entry[] = [];
    let { term, index } = model.lastLogId;
    for (let left = random.pick([0, 1, 1, 1, 2, 3, 8]); left > 0; left -= 1) {
      // An entry's term never exceeds the node's current term.
      if (random.chance(0.2)) {
        term = random.integer(term, Math.max(term, model.hardState.term));
      }
      const entry = this.#entry(Math.max(term, 1), index + 1);
      entries.push(entry);
      index = lastIndexOf(entry);
    }
    return entries;
  }

  #entry(term: Term, index: LogIndex): Entry {
    const random = this.#random;
    this.#entryCount += 1;
    // A unique timestamp distinguishes an entry without a payload from the truncated entry that it replaces.
    const timeMs = 1_700_000_000_000 + this.#entryCount;
    const id = logId(term, index);
    if (random.chance(0.05)) {
      return blankEntry(id, timeMs);
    }
    if (random.chance(0.05)) {
      return membershipEntry(id, timeMs, jointMembership());
    }
    return normalEntry(
      id,
      timeMs,
      sampleBytes(random.pick(PAYLOAD_BYTES), this.#entryCount),
      random.pick(REQUEST_COUNTS),
    );
  }

  /**
   * Picks an index to truncate from: the first index of a recent, uncommitted entry, or an index past the end of the
   * log.
   */
  #truncateFrom({ lastCommitted, lastPurged, lastLogId, entries }: LogModel): LogIndex {
    const starts = entries.slice(-10).map(({ logId: { index } }) => Math.max(index, lastPurged.index + 1));
    const uncommitted = starts.filter((index) => index > lastCommitted.index);
    return this.#random.pick([...uncommitted, lastLogId.index + 1, lastLogId.index + 2]);
  }

  /**
   * Picks a LogId at the start or the end of an entry, or sometimes a LogId that is purged or beyond the end of the
   * log.
   */
  #purgeTo({ lastPurged, lastLogId, entries, hardState }: LogModel): LogId {
    const random = this.#random;
    const position = random.integer(-3, entries.length + 1);
    const entry = entries[position];
    if (entry !== undefined) {
      return logId(entry.logId.term, random.pick([entry.logId.index, lastIndexOf(entry)]));
    }
    if (position < 0) {
      const alreadyPurgedIndex = Math.max(lastPurged.index + position + 1, 0);
      return logId(lastPurged.term, alreadyPurgedIndex);
    }
    const pastEndIndex = lastLogId.index + 1 + position - entries.length;
    return logId(Math.max(lastLogId.term, hardState.term), pastEndIndex);
  }

  #committed({ entries, lastCommitted, lastPurged }: LogModel): LogId {
    const possible = entries.map(lastLogIdOf).filter(({ index }) => index >= lastCommitted.index);
    return possible.length === 0 ? lastPurged : this.#random.pick(possible);
  }
}

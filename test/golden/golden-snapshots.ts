/** Snapshots of in-memory states, one of each kind. */

import {
  MemStateMachine,
  type MemStateMachineOptions,
} from '../../packages/consensus/src/adapters/storage/memory/index.ts';
import { FileSnapshotStore } from '../../packages/consensus/src/adapters/storage/snapshots/file-snapshot-store.ts';
import type { Codec } from '../../packages/consensus/src/base/ports/codec.ts';
import { type Entry, membershipEntry, normalEntry } from '../../packages/consensus/src/core/entry.ts';
import { logId } from '../../packages/consensus/src/core/ids.ts';
import { msgpackCodec } from '../../packages/consensus/src/data/msgpack-codec.ts';
import { Driven } from '../../packages/consensus/test/support/driven.ts';
import { sampleBytes } from '../../packages/testing/src/conformance/expect.ts';
import { uniformMembership } from '../../packages/testing/src/conformance/sample-entries.ts';
import { describeValue } from './describe-value.ts';
import type { GoldenStore } from './golden-store.ts';

type StateOptions<State> = Omit<MemStateMachineOptions<State, string, null>, 'apply'>;

const codec: Codec<string, null> = msgpackCodec();

/** Small enough that even a small snapshot has several. */
const BLOCK_BYTES = 512;

/** Every kind of value that a state may hold. */
function values(): Record<string, unknown> {
  return {
    text: 'zwölf Boxkämpfer',
    number: 1.5,
    large: Number.MAX_SAFE_INTEGER,
    minusZero: -0,
    infinite: Number.POSITIVE_INFINITY,
    bigint: 2n ** 63n,
    nothing: null,
    missing: undefined,
    truth: true,
    date: new Date(1_700_000_000_000),
    bytes: sampleBytes(40, 3),
    list: [1, 'two', [3]],
    map: new Map<unknown, unknown>([
      ['a', 1],
      [2, new Set(['b'])],
    ]),
  };
}

function snapshotOf<State>(name: string, options: StateOptions<State>): GoldenStore {
  const makeMachine = (): Driven<string, null, State> =>
    new Driven(new MemStateMachine<State, string, null>({ ...options, apply: () => null }));
  return {
    name: `snapshot-of-${name}`,

    async make(directory) {
      const machine = makeMachine();
      await machine.open();
      await machine.apply(appliedEntries());
      const store = new FileSnapshotStore({ directory, blockBytes: BLOCK_BYTES });
      await store.open();
      const view = await machine.snapshot();
      const { lastApplied, lastTimeMs, membership } = view.applied;
      const writer = await store.create({ id: name, lastLogId: lastApplied, lastTimeMs, membership }, view.codecId);
      for await (const chunk of view.chunks()) {
        await writer.write(chunk);
      }
      await writer.publish();
      await writer.close({ keep: false });
      await view.close();
      await store.close();
      await machine.close();
    },

    async read(directory) {
      const machine = makeMachine();
      await machine.open();
      const store = new FileSnapshotStore({ directory, blockBytes: BLOCK_BYTES });
      try {
        const snapshot = await store.open();
        const reader = await store.latest();
        if (reader === null) {
          throw new Error('there is no snapshot');
        }
        const { meta, codecId } = reader.snapshot;
        await machine.restore(meta, codecId, reader.chunks(0));
        await reader.close();
        return describeValue({ snapshot, applied: machine.applied(), state: machine.state });
      } finally {
        await store.close();
        await machine.close();
      }
    },
  };
}

function appliedEntries(): Entry[] {
  return [
    membershipEntry(logId(2, 1), 1000, uniformMembership([1, 2, 3])),
    normalEntry(logId(2, 2), 2000, codec.encodeRequest('request')),
  ];
}

/** A state that is a class instance, which the application serializes itself. */
class Tally {
  readonly counts: readonly number[];

  constructor(counts: readonly number[]) {
    this.counts = counts;
  }
}

async function tallyFrom(parts: AsyncIterable<unknown>): Promise<Tally> {
  const counts: number[] = [];
  for await (const part of parts) {
    counts.push(Number(part));
  }
  return new Tally(counts);
}

/**
 * Release 0.2.0 accepted a number as a state, and its snapshots must stay readable. The constructor now refuses one, so
 * only `open`, which makes every second call, gets it.
 */
function numberAtOpen(): () => number | null {
  let calls = 0;
  return () => {
    calls += 1;
    return calls % 2 === 0 ? 42 : null;
  };
}

export const GOLDEN_SNAPSHOTS: readonly GoldenStore[] = [
  snapshotOf('map', { initialState: () => new Map(Object.entries(values())) }),
  snapshotOf('set', { initialState: () => new Set(Object.values(values())) }),
  snapshotOf('object', { initialState: values }),
  snapshotOf('array', { initialState: () => Object.values(values()) }),
  snapshotOf('number', { initialState: numberAtOpen() }),
  snapshotOf('tally', {
    initialState: () => new Tally([1, 2, 3]),
    snapshot: ({ counts }) => counts,
    restore: tallyFrom,
  }),
];

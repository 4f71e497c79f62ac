/** Helpers for the tests of `MemStateMachine` snapshots. */

import { MemStateMachine, type MemStateMachineOptions } from '../../../../src/adapters/storage/memory/index.ts';
import type { Timers } from '../../../../src/base/ports/clock.ts';
import type { Codec } from '../../../../src/base/ports/codec.ts';
import type { StateSnapshot } from '../../../../src/base/ports/state-machine.ts';
import { systemTimers } from '../../../../src/base/system/system-ports.ts';
import { type Entry, normalEntry } from '../../../../src/core/entry.ts';
import { logId } from '../../../../src/core/ids.ts';
import type { SnapshotMeta } from '../../../../src/core/message.ts';
import { msgpackCodec } from '../../../../src/data/msgpack-codec.ts';
import type { AppliedSnapshot } from '../../../../src/engine/apply/session-storage.ts';
import { Driven } from '../../../support/driven.ts';

export type Request = readonly [key: unknown, value: unknown];
export type MapMachine = Driven<Request, null, Map<unknown, unknown>>;
export type Options<State> = MemStateMachineOptions<State, Request, null>;

const codec: Codec<Request, null> = msgpackCodec();

export async function open<State>(options: Options<State>): Promise<Driven<Request, null, State>> {
  const machine = new Driven(new MemStateMachine(options));
  await machine.open();
  return machine;
}

export function openMap(options: Partial<Options<Map<unknown, unknown>>> = {}): Promise<MapMachine> {
  return open({ initialState: () => new Map<unknown, unknown>(), apply: putInMap, ...options });
}

/** A state machine with `keys` keys, each mapped to a distinct object. */
export async function filledMap(
  keys: number,
  options: Partial<Options<Map<unknown, unknown>>> = {},
): Promise<MapMachine> {
  const machine = await openMap(options);
  await machine.apply(
    Array.from({ length: keys }, (_, i) => put(i + 1, `key ${i}`, { number: i, text: 'some text', list: [i, null] })),
  );
  return machine;
}

export function put(index: number, key: unknown, value: unknown): Entry {
  return normalEntry(logId(1, index), 0, codec.encodeRequest([key, value]));
}

export function putInMap(state: Map<unknown, unknown>, [key, value]: Request): null {
  state.set(key, value);
  return null;
}

export interface Taken {
  readonly snapshot: AppliedSnapshot;
  readonly chunks: readonly Uint8Array[];
}

export async function take(machine: Driven<Request, null>): Promise<Taken> {
  const snapshot = await machine.snapshot();
  const chunks = await collect(snapshot);
  await snapshot.close();
  return { snapshot, chunks };
}

export async function collect(snapshot: StateSnapshot): Promise<Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of snapshot.chunks()) {
    chunks.push(chunk);
  }
  return chunks;
}

export async function restore(
  machine: Driven<Request, null>,
  snapshot: AppliedSnapshot,
  chunks: readonly Uint8Array[],
): Promise<void> {
  await machine.restore(metaOf(snapshot), snapshot.codecId, stream(chunks));
}

async function* stream(chunks: readonly Uint8Array[]): AsyncGenerator<Uint8Array, void> {
  yield* chunks;
}

export function metaOf({ applied }: AppliedSnapshot): SnapshotMeta {
  const { lastApplied, lastTimeMs, membership } = applied;
  return { id: 'a', lastLogId: lastApplied, lastTimeMs, membership };
}

/** The system timers, calling `onYield` whenever the code under test yields to the event loop. */
export function busyTimers(onYield: () => void): Timers {
  return {
    ...systemTimers,
    scheduleImmediate: (callback) => {
      onYield();
      systemTimers.scheduleImmediate(callback);
    },
  };
}

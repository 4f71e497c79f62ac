/**
 * Applies the same random requests to three replicas: one that never stops, one that restarts, and one that joins from
 * a snapshot. All three must end up with the same state.
 */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import type { StateReadTransaction } from '../../../../lmdb/src/rows/state-transaction.ts';
import { LmdbStateMachine } from '../../../../lmdb/src/store/lmdb-state-machine.ts';
import { LOG_IDENTITY } from '../../../../testing/src/conformance/fixture.ts';
import { differenceOf } from '../../../../testing/src/conformance/same-value.ts';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { MemStateMachine } from '../../../src/adapters/storage/memory/index.ts';
import type { Codec } from '../../../src/base/ports/codec.ts';
import { type Entry, normalEntry } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import { msgpackCodec } from '../../../src/data/msgpack-codec.ts';
import { collect } from '../../support/collect.ts';
import { Driven } from '../../support/driven.ts';
import { randomName, randomValue } from '../../support/random-values.ts';

const REQUESTS = 40;
const ACTIONS = { put: 6, change: 6, link: 2, nest: 1, remove: 1, freeze: 1, leaveHoles: 1 } as const;

interface Request {
  readonly action: keyof typeof ACTIONS;
  readonly key: string;
  readonly other: string;
  readonly value: unknown;
}

type Machine = Driven<Request, unknown>;

/** The storage of one replica. */
interface ReplicaStorage {
  make(): Machine;
  state(): unknown;
  remove(): void;
}

type Rows = Pick<Map<string, unknown>, 'get' | 'set' | 'delete'>;

const codec: Codec<Request, unknown> = msgpackCodec();

/** Modifies rows, which may refer to each other, and returns something that a caller could observe. */
function act(rows: Rows, request: Request): unknown {
  const { action, key, other, value } = request;
  const row = rows.get(key);
  if (action === 'put') {
    rows.set(key, value);
  } else if (action === 'link') {
    rows.set(other, row);
  } else if (action === 'nest') {
    rows.set(key, [row, { row }]);
  } else if (action === 'remove') {
    rows.delete(key);
  } else if (typeof row === 'object' && row !== null) {
    if (action === 'change') {
      changeInPlace(row);
    } else if (action === 'leaveHoles' && Array.isArray(row) && Object.isExtensible(row)) {
      row[row.length + 2] = value;
    } else if (action === 'freeze' && !isLeaf(row)) {
      Object.freeze(row);
    }
    rows.set(key, row);
  }
  return typeof row === 'object' && row !== null ? Object.keys(row).length : row;
}

/** Modifies a container in place. Dates and binary data are left unchanged. */
function changeInPlace(row: object): void {
  if (row instanceof Map) {
    row.set('changes', Number(row.get('changes') ?? 0) + 1);
  } else if (row instanceof Set) {
    row.add(row.size);
  } else if (Array.isArray(row) && Object.isExtensible(row)) {
    row.push(row.length);
  } else if (Object.isExtensible(row) && !isLeaf(row)) {
    Object.assign(row, { changes: Object.keys(row).length });
  }
}

function isLeaf(value: object): boolean {
  return value instanceof Date || value instanceof ArrayBuffer || ArrayBuffer.isView(value);
}

function memoryStorage(): ReplicaStorage {
  let machine: Driven<Request, unknown, Map<string, unknown>>;
  return {
    make: () => {
      machine = new Driven(
        new MemStateMachine<Map<string, unknown>, Request, unknown>({
          initialState: () => new Map(),
          apply: act,
        }),
      );
      return machine;
    },
    state: () => machine.state,
    remove: () => undefined,
  };
}

function diskStorage(): ReplicaStorage {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-replica-'));
  let machine: Driven<Request, unknown, StateReadTransaction>;
  return {
    make: () => {
      machine = new Driven(
        new LmdbStateMachine<Request, unknown>({
          directory,
          apply(transaction, request) {
            const rows = transaction.table<string, unknown>('rows');
            return act(
              {
                get: (key) => rows.get(key),
                // A row cannot be `undefined`.
                set: (key, value) => rows.put(key, value ?? null) as unknown as Map<string, unknown>,
                delete: (key) => rows.remove(key) === undefined,
              },
              request,
            );
          },
        }),
      );
      return machine;
    },
    state: () => machine.read((transaction) => [...transaction.table<string, unknown>('rows').range()]),
    remove: () => rmSync(directory, { recursive: true }),
  };
}

/** Snapshots `from` while it applies `meanwhile`, and restores into `to`. Returns the results of `meanwhile`. */
async function copyState(from: Machine, to: Machine, meanwhile: readonly Entry[] = []): Promise<readonly unknown[]> {
  const view = await from.snapshot();
  const applied = from.apply(meanwhile);
  const chunks = await collect(view.chunks());
  await view.close();
  const { lastApplied: lastLogId, lastTimeMs, membership } = view.applied;
  async function* stream(): AsyncGenerator<Uint8Array, void> {
    yield* chunks;
  }
  await to.restore({ id: 'copy', lastLogId, lastTimeMs, membership }, view.codecId, stream());
  return await applied;
}

/** Runs the history of one seed. Returns the first difference between the replicas, or `null`. */
async function differenceAfter(seed: number, makeStorage: () => ReplicaStorage): Promise<string | null> {
  const random = new SeededRandom(seed);
  const entries = Array.from({ length: REQUESTS }, (_, at) => {
    const [key, other] = [randomName(random).toWellFormed(), randomName(random).toWellFormed()];
    const request: Request = { action: random.weighted(ACTIONS), key, other, value: randomValue(random) };
    return normalEntry(logId(1, at + 1), at, codec.encodeRequest(request));
  });
  const [restartAt, joinAt] = [random.integer(1, REQUESTS - 5), random.integer(1, REQUESTS - 5)];
  const storages = [makeStorage(), makeStorage(), makeStorage()] as const;
  try {
    const [steady, first, joined] = storages.map((storage) => storage.make()) as [Machine, Machine, Machine];
    for (const machine of [steady, first, joined]) {
      await machine.open(LOG_IDENTITY);
    }
    await first.apply(entries.slice(0, restartAt));
    const restarted = await restart(first, storages[1]);
    const results = await restarted.apply(entries.slice(restartAt));
    const steadyResults = [
      ...(await steady.apply(entries.slice(0, joinAt))),
      ...(await copyState(steady, joined, entries.slice(joinAt, joinAt + 5))),
      ...(await steady.apply(entries.slice(joinAt + 5))),
    ];
    await joined.apply(entries.slice(joinAt));
    const difference =
      differenceOf(storages[1].state(), storages[0].state(), 'state after a restart') ??
      differenceOf(storages[2].state(), storages[0].state(), 'state after joining') ??
      differenceOf(results, steadyResults.slice(restartAt), 'results');
    for (const machine of [steady, restarted, joined]) {
      await machine.close();
    }
    return difference;
  } finally {
    for (const storage of storages) {
      storage.remove();
    }
  }
}

async function restart(machine: Machine, storage: ReplicaStorage): Promise<Machine> {
  if (machine.replicated.isDurable) {
    await machine.close();
    const next = storage.make();
    await next.open(LOG_IDENTITY);
    return next;
  }
  const next = storage.make();
  await next.open(LOG_IDENTITY);
  await copyState(machine, next);
  await machine.close();
  return next;
}

const STORAGES: readonly (readonly [name: string, makeStorage: () => ReplicaStorage, seeds: number])[] = [
  ['MemStateMachine', () => memoryStorage(), 20],
  ['LmdbStateMachine', diskStorage, 15],
];

describe('replicas have equal states after a restart and after joining from a snapshot', () => {
  for (const [name, makeStorage, seeds] of STORAGES) {
    test(`with ${name}`, async () => {
      const first = Number(process.env['REPLICAS_SEED'] ?? 1);
      const count = Number(process.env['REPLICAS_SEEDS'] ?? seeds);
      for (let seed = first; seed < first + count; seed += 1) {
        assert.equal(
          await differenceAfter(seed, makeStorage),
          null,
          `repeat with REPLICAS_SEED=${seed} REPLICAS_SEEDS=1`,
        );
      }
    });
  }
});

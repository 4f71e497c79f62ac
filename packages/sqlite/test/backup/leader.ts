import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { parseSegmentKey, type Segment } from '../../src/backup/format.ts';
import { readSegment } from '../../src/backup/log-source.ts';
import { Uploader, type UploaderDeps } from '../../src/backup/uploader.ts';
import { SILENT } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';
import { StateTree, type Successor } from './state-tree.ts';
import { MemoryStore } from './support.ts';

export const INTERVAL_MS = 500;
export const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);

export interface Leader {
  readonly store: MemoryStore;
  readonly node: { index: number; nowMs: number; clockOffsetMs: number };
  readonly deps: UploaderDeps;
  readonly uploader: Uploader;
  run(stepCount: number, entriesPerStep?: number): Promise<void>;
  segments(): Segment[];
}

/** A leader whose log gets one entry per step. The first `writeCount` insert an item, and the others have no batch. */
export async function startLeader(
  t: TestContext,
  writeCount: number,
  tuning: UploaderDeps['tuning'] = {},
  config: Partial<UploaderDeps['config']> = {},
): Promise<Leader> {
  const [tree, store] = [new StateTree(newPath(t)), new MemoryStore()];
  const writes: Successor[] = [{ entry: new Uint8Array(0), state: tree.root }];
  const stateAt = (index: number) => writes[Math.min(index, writes.length - 1)]?.state ?? assert.fail();
  upTo(writeCount).map((index) => writes.push(tree.next(stateAt(index - 1))));
  const node = { index: 0, nowMs: 0, clockOffsetMs: 0 };
  const point = () => ({ index: node.index, timeMs: node.index * INTERVAL_MS, checksum: stateAt(node.index).checksum });
  const read = async (index: number) => ({
    batches: writes.slice(index, index + 1).map(({ entry }) => ({ index, timeMs: index * INTERVAL_MS, batch: entry })),
    nextIndex: index + 1,
  });
  const snapshot = async () => {
    const chunks = ReadableStream.from([stateAt(node.index).copy]);
    return { point: point(), positionOffset: 0, chunks: () => chunks, close: async () => undefined };
  };
  const deps: UploaderDeps = {
    config: { store, intervalMs: INTERVAL_MS, snapshotIntervalMs: 1e9, retentionMs: 1e9, ...config },
    log: {
      read: (from, until) => readSegment(read, from, until),
      clockOffsetMs: async () => node.clockOffsetMs,
      waitUntilFresh: async () => undefined,
    },
    source: { point, snapshot },
    logger: SILENT,
    clock: { nowMs: () => node.nowMs, pause: async () => undefined },
    tuning,
  };
  const uploader = new Uploader(deps, { clusterId: 'shop', term: 1, isLeader: true });
  const run = async (stepCount: number, entriesPerStep = 1): Promise<void> => {
    for (let step = 0; step < stepCount; step += 1) {
      node.index += entriesPerStep;
      node.nowMs += INTERVAL_MS;
      await uploader.step();
      await uploader.whenIdle();
    }
  };
  const segments = (): Segment[] =>
    store
      .keysIn('log/')
      .flatMap((key) => parseSegmentKey(key) ?? [])
      .sort((left, right) => left.from.index - right.from.index);
  await run(1);
  return { store, node, deps, uploader, run, segments };
}

/** Opens and reads a log store on real files. */

import { FileLogStore } from '../../../packages/consensus/src/adapters/storage/wal/file-log-store.ts';
import { lastIndexOf } from '../../../packages/consensus/src/core/entry.ts';
import {
  type FoundLog,
  LogModel,
  type OpenedLog,
} from '../../../packages/testing/src/conformance/log-store/log-model.ts';

/** Small, so that segments are created and deleted often. */
const SEGMENT_BYTES: number = 256 * 1024;
const READ_BYTES = 1024 * 1024;

export async function openLog(directory: string): Promise<OpenedLog> {
  const store = new FileLogStore({ directory, segmentBytes: SEGMENT_BYTES });
  const newInstanceId = `made-by-${process.pid}`;
  return { store, state: await store.open({ nodeId: 7, clusterName: 'crash', newInstanceId }) };
}

/** Reads every entry of the log. */
export async function readLog({ store, state }: OpenedLog): Promise<FoundLog> {
  const entries: FoundLog['entries'][number][] = [];
  let index = state.lastPurged.index + 1;
  while (index <= state.lastLogId.index) {
    const read = await store.read(index, state.lastLogId.index + 1, READ_BYTES);
    const last = read.at(-1);
    if (last === undefined) {
      throw new Error(`entry ${index} is missing`);
    }
    entries.push(...read);
    index = lastIndexOf(last) + 1;
  }
  return { state, entries };
}

/** Returns an in-memory model of the log, to which further writes can be applied. */
export async function modelOf(opened: OpenedLog): Promise<LogModel> {
  return asModel(await readLog(opened));
}

export function asModel({ state, entries }: FoundLog): LogModel {
  const { identity, hardState, lastPurged, committed } = state;
  return new LogModel({ clusterId: identity.clusterId, hardState, lastPurged, entries, committed: [committed] });
}

/**
 * Preloaded into the process of a test file, and into its worker threads. The query of its URL names a JSON file with the
 * texts that replace some sources, and a file to which the probes in those texts report. See `reach.ts`.
 */
import { openSync, readFileSync, writeSync } from 'node:fs';
import { replaceSources } from '../install-patches.ts';

const { searchParams } = new URL(import.meta.url);
const sources: Readonly<Record<string, string>> = JSON.parse(readFileSync(searchParams.get('sources') ?? '', 'utf8'));
replaceSources(new Set(Object.keys(sources)), (file, original) => sources[file] ?? original);

const reached = new Set<number>();
// Opened now, because some tests use up all file descriptors.
const reachedFile = openSync(searchParams.get('reached') ?? '', 'a');
// A probe reports at once, because a worker thread may be terminated.
Reflect.set(globalThis, 'reportReached', (position: number): void => {
  if (!reached.has(position)) {
    reached.add(position);
    writeSync(reachedFile, `${position}\n`);
  }
});

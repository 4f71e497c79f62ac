/**
 * Preloaded into the process of a test file, and into its worker threads. The query of its URL names a JSON file with the
 * texts that replace some sources, and a file to which the probes in those texts report. See `reach.ts`.
 */
import { appendFileSync, readFileSync } from 'node:fs';
import { replaceSources } from '../install-patches.ts';

const { searchParams } = new URL(import.meta.url);
const sources: Readonly<Record<string, string>> = JSON.parse(readFileSync(searchParams.get('sources') ?? '', 'utf8'));
replaceSources(new Set(Object.keys(sources)), (file, original) => sources[file] ?? original);

const reached = new Set<number>();
// A probe reports at once, because a worker thread may be terminated.
Reflect.set(globalThis, 'reportReached', (position: number): void => {
  if (!reached.has(position)) {
    reached.add(position);
    appendFileSync(searchParams.get('reached') ?? '', `${position}\n`);
  }
});

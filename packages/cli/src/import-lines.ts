/** Sends the lines of `call --each-line` in batches, and slows down when the cluster is busy. */

import { setTimeout } from 'node:timers/promises';
import { type CallOutcome, type CallsResponse, ResponseError } from 'zlayer-consensus/toolkit';
import type { InputLine } from './call-file.ts';
import type { Context } from './context.ts';

/** The limits of one request. A longer line is sent alone. */
const BATCH_LINES = 500;
const BATCH_BYTES = 256 * 1024;

/** After `BUSY`, the batch is halved. It grows by this many lines after each one that was accepted. */
const GROWTH_LINES = 25;

/** The pause after `BUSY`, and the number of pauses without progress after which the import stops. */
const BUSY_PAUSE_MS = 200;
const BUSY_PAUSES_MAX = 150;

/** The failures that are the fault of one line. After any other, a repetition may succeed. */
const LINE_FAILURES: readonly string[] = ['INVALID_REQUEST', 'APPLY_FAILED', 'PAYLOAD_TOO_LARGE', 'SERIALIZATION'];

export type Send = (calls: readonly { input: unknown; idempotencyKey: string | undefined }[]) => Promise<CallsResponse>;

/** The result of an import, so far. */
export interface Tally {
  readonly lineCount: number;
  appliedCount: number;
  /** The lines that an earlier run has applied. */
  repeatedCount: number;
  readonly failures: ({ readonly line: number } & CallOutcome)[];
  /** Until when a repetition is safe; `null` without keys. */
  keysKeptUntilMs: number | null;
}

interface ImportOptions {
  readonly send: Send;
  /** It is updated after each batch. */
  readonly tally: Tally;
  readonly keys: boolean;
  readonly stopOnError: boolean;
}

/** A line that has failed through no fault of its own. */
interface Unsettled {
  readonly line: InputLine;
  readonly code: string;
  readonly message: string;
}

/** @throws ResponseError if the cluster fails, or stays busy */
export async function importLines(
  context: Context,
  lines: readonly InputLine[],
  options: ImportOptions,
): Promise<void> {
  const { tally, stopOnError } = options;
  // The next line is the last, so that lines can be put back.
  const waiting = lines.toReversed();
  const linesMax = stopOnError ? 1 : BATCH_LINES;
  let size = Math.min(GROWTH_LINES, linesMax);
  let pauseCount = 0;
  while (waiting.length > 0) {
    context.showProgress({ step: 'call', done: lines.length - waiting.length, total: lines.length, unit: 'lines' });
    const batch = takeBatch(waiting, size);
    const unsettled = await sendBatch(context, batch, options);
    pauseCount = unsettled.length === batch.length ? pauseCount + 1 : 0;
    const fatal = unsettled.find(({ code }) => code !== 'BUSY' || pauseCount > BUSY_PAUSES_MAX);
    if (fatal !== undefined) {
      throw new ResponseError(fatal.code, `line ${fatal.line.line}: ${fatal.message}`);
    }
    if (stopOnError && tally.failures.length > 0) {
      return;
    }
    if (unsettled.length === 0) {
      size = Math.min(size + GROWTH_LINES, linesMax);
    } else {
      // `BUSY` means that the call has had no effect, so it can be repeated even without a key.
      waiting.push(...unsettled.map(({ line }) => line).reverse());
      size = Math.ceil(batch.length / 2);
      await setTimeout(BUSY_PAUSE_MS, undefined, { signal: context.signal });
    }
  }
}

function takeBatch(waiting: InputLine[], size: number): InputLine[] {
  const batch: InputLine[] = [];
  let bytes = 0;
  for (const line of waiting.slice(-size).reverse()) {
    bytes += Buffer.byteLength(line.text);
    if (bytes > BATCH_BYTES && batch.length > 0) {
      break;
    }
    batch.push(line);
  }
  waiting.length -= batch.length;
  return batch;
}

/** Counts the outcomes, and prints the lines that have failed. */
async function sendBatch(context: Context, batch: readonly InputLine[], options: ImportOptions): Promise<Unsettled[]> {
  const { send, tally, keys } = options;
  const sentMs = Date.now();
  const calls = batch.map(({ text, key }) => ({ input: JSON.parse(text), idempotencyKey: keys ? key : undefined }));
  const { outcomes, keysKeptMs } = await send(calls);
  tally.keysKeptUntilMs &&= Math.min(tally.keysKeptUntilMs, sentMs + keysKeptMs);
  const unsettled: Unsettled[] = [];
  const failures: Tally['failures'] = [];
  for (const [at, line] of batch.entries()) {
    const outcome = outcomes[at];
    if (outcome === undefined) {
      throw new ResponseError('PROTOCOL', `the node has sent no outcome for line ${line.line}`);
    }
    if (outcome.ok) {
      tally[outcome.isRepeat ? 'repeatedCount' : 'appliedCount'] += 1;
    } else if ('failure' in outcome && !LINE_FAILURES.includes(outcome.failure.code)) {
      unsettled.push({ line, ...outcome.failure });
    } else {
      failures.push({ line: line.line, ...outcome });
    }
  }
  tally.failures.push(...failures);
  if (failures.length > 0 && !context.json) {
    context.stopProgress();
    await context.printAndWait(failures.map((failure) => JSON.stringify(failure)));
  }
  return unsettled;
}

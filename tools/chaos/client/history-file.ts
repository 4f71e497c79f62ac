/** Writes the history of the clients to a file, for the checker. */
import { closeSync, openSync, writeSync } from 'node:fs';
import { type HistoryEvent, HistoryRecorder, type OpenOperation } from 'zlayer-consensus-testing/linearizability';
import type { ReadLevel } from './protocol.ts';

/** Diagnostic fields that are added to an event. The checker ignores them. */
export interface EventNotes {
  /** The node that received the request. */
  readonly nodeId?: number;
  /** The consistency level of a read. */
  readonly level?: ReadLevel;
  /** The error code of a failed or unknown operation. */
  readonly code?: string;
}

export interface RecordedOperation<Output = unknown> {
  /** Unique within the history. */
  readonly id: number;
  readonly open: OpenOperation<Output>;
}

/** The buffer is flushed when it exceeds this size. */
const BUFFER_BYTES = 64 * 1024;

export class HistoryFile<Input = unknown, Output = unknown> {
  readonly #file: number;
  readonly #recorder: HistoryRecorder<Input, Output>;
  #buffer = '';
  #notes: EventNotes = {};
  #lastId = -1;

  /** @param now A monotonic clock, in milliseconds. */
  constructor(path: string, now: () => number) {
    this.#file = openSync(path, 'w');
    this.#recorder = new HistoryRecorder({ now, onEvent: (event) => this.#write(event) });
  }

  invoke(process: string, input: Input, notes: EventNotes): RecordedOperation<Output> {
    this.#notes = notes;
    const open = this.#recorder.invoke(process, input);
    return { id: this.#lastId, open };
  }

  /** Calls `end`, and attaches the notes to the event that it records. */
  end(end: () => void, notes: EventNotes): void {
    this.#notes = notes;
    end();
  }

  flush(): void {
    writeSync(this.#file, this.#buffer);
    this.#buffer = '';
  }

  close(): void {
    this.flush();
    closeSync(this.#file);
  }

  #write(event: HistoryEvent<Input, Output>): void {
    this.#lastId = event.id;
    this.#buffer += `${JSON.stringify({ ...event, ...this.#notes })}\n`;
    if (this.#buffer.length > BUFFER_BYTES) {
      this.flush();
    }
  }
}

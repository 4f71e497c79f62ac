/**
 * The trace of a run. A hash of its events is always computed, so that runs can be compared. Text is produced only if
 * there is a sink.
 */

/** Receives each line of a trace. */
export type TraceSink = (line: string) => void;

export class Trace {
  readonly #nowMs: () => number;
  readonly #sink: TraceSink | null;
  #low = 0x811c_9dc5 | 0;
  #high = 0x2545_f491 | 0;

  constructor(nowMs: () => number, sink: TraceSink | null) {
    this.#nowMs = nowMs;
    this.#sink = sink;
  }

  /** True if there is a sink. Check this before building an expensive line. */
  get isOn(): boolean {
    return this.#sink !== null;
  }

  /** The hash of all events so far, as 16 hexadecimal digits. */
  get hash(): string {
    return hexOf(this.#high) + hexOf(this.#low);
  }

  /** Adds an event to the hash: its type code, the node, and up to two values. */
  note(code: number, node: number, a: number = 0, b: number = 0): void {
    this.#mix(code);
    this.#mix(this.#nowMs() * 1024);
    this.#mix(node);
    this.#mix(a);
    this.#mix(b);
  }

  /** Adds a string to the hash. */
  noteText(text: string): void {
    for (let position = 0; position < text.length; position += 1) {
      this.#mix(text.charCodeAt(position));
    }
  }

  /** Writes a line of text. Lines do not affect the hash or the run. */
  line(node: number | null, text: string): void {
    const who = node === null ? '--' : `n${node}`;
    this.#sink?.(`${this.#nowMs().toFixed(3).padStart(12)} ${who.padEnd(4)} ${text}`);
  }

  #mix(value: number): void {
    const word = value | 0;
    this.#low = Math.imul(this.#low ^ word, 0x0100_0193);
    this.#high = Math.imul(this.#high ^ this.#low ^ (word >>> 7), 0x85eb_ca6b) ^ (this.#high >>> 13);
  }
}

function hexOf(word: number): string {
  return (word >>> 0).toString(16).padStart(8, '0');
}

/** The suite's fixture: a directory, and the faults that can be injected into it. */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { LogStoreCorruption, LogStoreFixture } from 'zlayer-consensus-testing/conformance';
import { decodeLine, type LogWrite, linesOf } from './log-lines.ts';
import { OwnLogStore } from './own-log-store.ts';

export class OwnStoreFixture implements LogStoreFixture {
  readonly location: string = 'log.v1';
  readonly #root = mkdtempSync(join(tmpdir(), 'own-store-'));
  readonly #stores: OwnLogStore[] = [];
  #crashes = 0;

  constructor() {
    mkdirSync(this.#directory);
  }

  make(): OwnLogStore {
    const store = new OwnLogStore(this.#directory);
    this.#stores.push(store);
    return store;
  }

  async remove(): Promise<void> {
    await Promise.allSettled(this.#stores.map((store) => store.close()));
    rmSync(this.#root, { recursive: true });
  }

  /** Continues with a copy of the directory, so that later writes of the old store cannot reach it. */
  crash(seed: number): void {
    const before = this.#directory;
    this.#crashes += 1;
    cpSync(before, this.#directory, { recursive: true });
    if (seed % 2 === 1) this.#tear(seed);
  }

  corrupt({ part, index, type, seed }: LogStoreCorruption): void {
    const file = readFileSync(this.#file);
    const line = [...linesOf(file)].findLast(({ start, end }) =>
      decodeLine(file.subarray(start, end))?.writes.some((write) => isPart(write, part, index)),
    );
    if (line === undefined) throw new Error(`there is no ${part} ${index} in the file`);
    const { start, end } = line;
    if (type === 'remove') {
      writeFileSync(this.#file, Buffer.concat([file.subarray(0, start), file.subarray(end)]));
    } else {
      const at = start + ((seed * 7919) % (end - start));
      file[at] = (file[at] ?? 0) ^ (1 << (seed % 8));
      writeFileSync(this.#file, file);
    }
  }

  get #directory(): string {
    return join(this.#root, String(this.#crashes));
  }

  get #file(): string {
    return join(this.#directory, 'log.v1');
  }

  /** Appends a partial line, as a power cut during a write would. */
  #tear(seed: number): void {
    const file = readFileSync(this.#file);
    const { start, end } = [...linesOf(file)].at(-1) ?? { start: 0, end: 0 };
    const torn = file.subarray(start, start + ((seed * 7919) % Math.max(end - start, 1)));
    writeFileSync(this.#file, Buffer.concat([file, torn]));
  }
}

function isPart(write: LogWrite, part: LogStoreCorruption['part'], index: number): boolean {
  switch (part) {
    case 'entry':
      return write.append?.some(({ logId }) => logId.index === index) === true;
    case 'hard-state':
      return write.hardState !== undefined;
    case 'identity':
      return write.identity !== undefined;
    case 'last-purged':
      return write.purgeTo !== undefined;
  }
}

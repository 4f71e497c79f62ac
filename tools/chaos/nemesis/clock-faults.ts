/** Makes wall clocks jump forwards and backwards. Monotonic clocks, on which nodes may rely, are unaffected. */
import { rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Clocks, inOrder, type Nemesis, names, victimChoice } from './nemesis.ts';

/** In seconds. */
const OFFSETS = [-86_400, -3600, -60, -5, 5, 60, 3600, 86_400];

/** Gives each victim a different offset. No claim is needed, since this also works on a stopped or paused process. */
export const clock: Nemesis = async (fault, { cluster, clocks }) => {
  if (clocks === null) {
    return null;
  }
  const { count, isLeaderFirst } = victimChoice(fault, cluster.members.length);
  const victims = (await inOrder(cluster, fault, isLeaderFirst)).slice(0, count);
  const offsets = victims.map(({ slot }, index) => {
    const position = Math.floor(fault.strength * OFFSETS.length) + index;
    return { slot, seconds: OFFSETS[position % OFFSETS.length] ?? 0 };
  });
  await Promise.all(offsets.map(({ slot, seconds }) => clocks.setOffset(slot, seconds)));
  return {
    what: `shift the clock of ${names(victims)} by ${offsets.map(({ seconds }) => `${seconds} s`).join(', ')}`,
    async end() {
      await Promise.all(offsets.map(({ slot }) => clocks.setOffset(slot, 0)));
    },
  };
};

/** One offset file per slot. libfaketime re-reads it every second. */
export class ClockFiles implements Clocks {
  readonly #library: string;
  readonly #directory: string;

  constructor(library: string, directory: string) {
    this.#library = library;
    this.#directory = directory;
  }

  /** Returns the environment for the process in a slot. Call `setOffset` before starting that process. */
  environmentOf(slot: number): Readonly<Record<string, string>> {
    return {
      LD_PRELOAD: this.#library,
      FAKETIME_TIMESTAMP_FILE: this.#fileOf(slot),
      FAKETIME_CACHE_DURATION: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
    };
  }

  /** Replaces the file atomically, so that libfaketime never reads a partial number. */
  async setOffset(slot: number, offsetSeconds: number): Promise<void> {
    const path = this.#fileOf(slot);
    await writeFile(`${path}.new`, `${offsetSeconds < 0 ? '' : '+'}${offsetSeconds}\n`);
    await rename(`${path}.new`, path);
  }

  #fileOf(slot: number): string {
    return join(this.#directory, `clock-${slot + 1}`);
  }
}

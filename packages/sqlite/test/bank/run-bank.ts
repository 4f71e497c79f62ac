/** The bank workload: three processes transfer money continuously while they are killed and restarted. */

import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { checkLinearizability, counterModel } from 'zlayer-consensus-testing';
import type { Random } from '../../../../test/support/random.ts';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { launch } from '../../../../tools/shared/node-process.ts';
import { SOURCE_FLAGS } from '../../../../tools/shared/source-flags.ts';
import { findDifferences, inspectFile } from '../../src/offline/inspect-file.ts';
import type { Completion } from './bank-process.ts';
import { attemptForeignWrite, tearLog } from './faults.ts';

const IDS = [1, 2, 3] as const;
/** Number of transfers between a kill and a restart, and between a restart and the next kill. */
const TRANSFERS_BETWEEN = 10;

export interface BankReport {
  /** Number of acknowledged transfers. */
  readonly acknowledged: number;
  readonly kills: number;
  /** Counts of other events, by name. */
  readonly tally: ReadonlyMap<string, number>;
}

export interface BankOptions {
  readonly kills: number;
  /** The Node.js executable of each node. Default: the current one. */
  readonly programs?: readonly string[] | undefined;
  /** If true, the `sqlite3` program tries to write to the files. Default: false. */
  readonly meddles?: boolean;
}

export async function runBank(
  random: Random,
  { kills, programs = [], meddles = false }: BankOptions,
): Promise<BankReport> {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-bank-'));
  const bank = new Bank(directory, await freeAddresses(IDS.length), programs);
  try {
    for (const id of IDS) {
      bank.start(id);
    }
    for (let kill = 0; kill < kills; kill += 1) {
      await bank.transfer(TRANSFERS_BETWEEN);
      if (meddles) {
        // A node can repair a foreign write made while it was down only if another node is running.
        await bank.whenAllServe();
      }
      // Occasionally kill all nodes, as in a power failure.
      const victims = random.once(8) ? IDS : [random.pick<number>(IDS)];
      // Every third single victim dies inside an async transaction, with the write lease.
      const signal = victims.length === 1 && kill % 3 === 0 ? 'SIGHUP' : 'SIGKILL';
      bank.count(signal === 'SIGHUP' ? 'kills in an async transaction' : 'kills at any point');
      await Promise.all(victims.map((id) => bank.end(id, signal)));
      for (const id of victims) {
        bank.count(tearLog(random, bank.pathOf(id)) ? 'torn logs' : 'logs that were synced');
      }
      if (victims.length === 1) {
        await bank.transfer(TRANSFERS_BETWEEN);
        if (meddles) {
          bank.count(await attemptForeignWrite(bank.pathOf(random.pick<number>(IDS))));
        }
      }
      for (const id of victims) {
        bank.start(id);
      }
    }
    await bank.transfer(TRANSFERS_BETWEEN);
    await bank.stop();
    bank.check();
    return { acknowledged: bank.acknowledged.size, kills, tally: bank.tally };
  } finally {
    await Promise.all(IDS.map((id) => bank.end(id, 'SIGKILL')));
    rmSync(directory, { recursive: true });
  }
}

class Bank {
  readonly acknowledged = new Set<string>();
  readonly tally = new Map<string, number>();
  readonly #history: Completion[] = [];
  readonly #programs: readonly string[];
  readonly #starting = new Set<number>();
  readonly #directory: string;
  readonly #peers: readonly string[];
  readonly #nodes = new Map<number, ChildProcess>();
  #starts = 0;
  #idle = 0;
  #failure: Error | null = null;
  #onEvent: () => void = () => undefined;

  constructor(directory: string, peers: readonly string[], programs: readonly string[]) {
    this.#programs = programs;
    this.#directory = directory;
    this.#peers = peers;
  }

  start(id: number): void {
    this.#starts += 1;
    const options = { id, address: this.#peers[id - 1], peers: this.#peers, directory: join(this.#directory, `${id}`) };
    const command = [this.#programs[id - 1] ?? process.execPath, ...SOURCE_FLAGS];
    const args = [new URL('bank-process.ts', import.meta.url), JSON.stringify(options), `${this.#starts}`];
    const node = launch(args, { command }, 'inherit');
    this.#starting.add(id);
    this.#nodes.set(id, node);
    node.on('message', (message: Completion | 'idle' | 'copied') => {
      if (message === 'idle') {
        this.#idle += 1;
      } else if (message === 'copied') {
        this.count('copies');
      } else {
        this.#starting.delete(id);
        this.#history.push(message);
        if (message.id !== null) {
          this.acknowledged.add(message.id);
        }
      }
      this.#onEvent();
    });
    node.on('exit', (code) => {
      if (code !== null && code !== 0) {
        this.#failure = new Error(`node ${id} exited unexpectedly: see its output above`);
      }
      this.#onEvent();
    });
  }

  pathOf(id: number): string {
    return join(this.#directory, `${id}`, 'db');
  }

  count(what: string): void {
    this.tally.set(what, (this.tally.get(what) ?? 0) + 1);
  }

  async whenAllServe(): Promise<void> {
    while (this.#starting.size > 0) {
      await this.#nextEvent();
    }
  }

  /** Resolves after `count` more transfers. */
  async transfer(count: number): Promise<void> {
    for (const enough = this.acknowledged.size + count; this.acknowledged.size < enough; ) {
      await this.#nextEvent();
    }
  }

  async end(id: number, signal: NodeJS.Signals): Promise<void> {
    const node = this.#nodes.get(id);
    if (node?.kill(signal) === true) {
      await once(node, 'exit');
    }
  }

  /** Lets all nodes finish their operations and exit. */
  async stop(): Promise<void> {
    const nodes = [...this.#nodes.values()];
    for (const order of ['stop', 'read']) {
      this.#idle = 0;
      for (const node of nodes) {
        node.send(order);
      }
      while (this.#idle < IDS.length) {
        await this.#nextEvent();
      }
    }
    const ends = nodes.map((node) => once(node, 'exit'));
    for (const node of nodes) {
      node.send('close');
    }
    assert.deepEqual((await Promise.all(ends)).flat(), [0, null, 0, null, 0, null]);
  }

  async #nextEvent(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#onEvent = resolve;
    });
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  /**
   * Checks that all files are identical, the total is unchanged, no acknowledged transfer is missing, and the history
   * is linearizable.
   */
  check(): void {
    const first = inspectFile(this.pathOf(1));
    for (const inspection of IDS.map((id) => inspectFile(this.pathOf(id)))) {
      assert.deepEqual([inspection.problems, findDifferences(first, inspection)], [[], []]);
    }
    const database = new DatabaseSync(first.path);
    assert.equal(database.prepare('SELECT sum(balance) AS sum FROM account').get()?.['sum'], 1000);
    const ids = database
      .prepare('SELECT id FROM transfer ORDER BY rowid')
      .all()
      .map(({ id }) => `${id}`);
    database.close();
    assert.deepEqual(
      this.#history.filter(({ id, number }) => id !== null && ids[number - 1] !== id),
      [],
    );
    const unacknowledged = ids
      .map((id, index) => ({
        id,
        number: index + 1,
        callAt: Number.parseInt(id, 10),
        returnAt: Number.MAX_SAFE_INTEGER,
      }))
      .filter(({ id }) => !this.acknowledged.has(id));
    const operations = [...this.#history, ...unacknowledged].map(({ id, number, ...times }, index) => {
      const input = id === null ? ({ type: 'get' } as const) : ({ type: 'add', amount: 1 } as const);
      return { type: 'ok', process: `${index}`, input, output: number, ...times } as const;
    });
    assert.equal(checkLinearizability(operations, counterModel()).verdict, 'linearizable');
    this.tally.set('linearizable operations', operations.length);
  }
}

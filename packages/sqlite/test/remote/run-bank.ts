/** The bank workload through @libsql/client: clients transfer money on all nodes, while those are killed in turn. */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { type Client, createClient, type InStatement } from '@libsql/client/http';
import { systemClock } from 'zlayer-consensus/toolkit';
import type { Random } from '../../../../test/support/random.ts';
import { pause } from '../../src/system/pause.ts';
import { IDS, Processes } from './processes.ts';

const ACCOUNTS = 10;
const OPENING_BALANCE = 100;
const CLIENTS = 4;
/** Number of transfers between a kill and a restart, and between a restart and the next kill. */
const TRANSFERS_BETWEEN = 10;
/** How long a client waits after a failure, so that it does not spin on a node that is down. */
const BACKOFF_MS = 20;
/** The ID of a transfer is not unique, so that one that is applied twice shows. */
export const SCHEMA: string = `CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL);
  INSERT INTO account VALUES ${Array.from({ length: ACCOUNTS }, (_, id) => `(${id}, ${OPENING_BALANCE})`)};
  CREATE TABLE transfer (id INTEGER, source INTEGER, target INTEGER, amount INTEGER);
  CREATE VIEW payment AS SELECT * FROM transfer;
  CREATE TRIGGER pay INSTEAD OF INSERT ON payment BEGIN
    UPDATE account SET balance = balance - new.amount WHERE id = new.source;
    UPDATE account SET balance = balance + new.amount WHERE id = new.target;
    INSERT INTO transfer VALUES (new.id, new.source, new.target, new.amount);
  END`;
export const WRONG_BALANCES: string = `SELECT id FROM account WHERE balance != ${OPENING_BALANCE}
  + (SELECT total(amount) FROM transfer WHERE target = account.id)
  - (SELECT total(amount) FROM transfer WHERE source = account.id)`;
/** The codes which state that a transfer was not applied. */
const NOT_APPLIED: ReadonlySet<unknown> = new Set([
  'BUSY',
  'TIMEOUT',
  'STREAM_EXPIRED',
  'TRANSACTION_ABORTED',
  'ECONNREFUSED',
]);
/** No kill explains these. Any other error, such as a reset connection, leaves the outcome unknown. */
const UNEXPECTED = /^(?:SQL|ARGS_INVALID|PROTOCOL|INTERNAL)/;

type Transfer = Readonly<Record<'id' | 'source' | 'target' | 'amount', number>>;
type Outcome = 'acknowledged' | 'failed' | 'unknown';

export type RemoteBankReport = Readonly<Record<Outcome | 'leaderKills' | 'unknownButApplied' | 'total', number>>;

export const BANK_CONFIG = {
  heartbeatIntervalMs: 100,
  electionTimeoutMinMs: 750,
  electionTimeoutMaxMs: 1500,
  proposeTimeoutMs: 60_000,
} as const;

export function runRemoteBank(random: Random, kills: number): Promise<RemoteBankReport> {
  return Processes.with({ config: BANK_CONFIG, migrations: { '001': SCHEMA } }, async (processes) => {
    const bank = new Bank(random, (id) => processes.urlOf(id));
    let leaderKills = 0;
    await bank.whileTransferring(async () => {
      for (let kill = 0; kill < kills; kill += 1) {
        await bank.awaitTransfers();
        const leader = await processes.findLeader();
        const victim = (kill % 2 === 0 ? leader : undefined) ?? random.pick<number>(IDS);
        leaderKills += Number(victim === leader);
        await processes.kill(victim);
        await bank.awaitTransfers();
        await processes.start(victim);
      }
      await bank.awaitTransfers();
    });
    return { ...(await bank.check()), leaderKills };
  });
}

export class Bank {
  /** The wall clock when each transfer began and was acknowledged, by its ID. */
  readonly times: { readonly beganMs: number; acknowledgedMs: number }[] = [];
  readonly #random: Random;
  readonly #urlOf: (id: number) => string;
  /** By the ID of the transfer. */
  readonly #outcomes: Outcome[] = [];
  readonly #events = new EventEmitter();
  #isStopping = false;

  constructor(random: Random, urlOf: (id: number) => string) {
    this.#random = random;
    this.#urlOf = urlOf;
  }

  async whileTransferring(run: () => Promise<void>): Promise<void> {
    const clients = Array.from({ length: CLIENTS }, () => this.#transferUntilStopped());
    try {
      await Promise.race([run(), ...clients]);
    } finally {
      this.#isStopping = true;
    }
    await Promise.all(clients);
  }

  async awaitTransfers(): Promise<void> {
    for (let count = 0; count < TRANSFERS_BETWEEN; count += 1) {
      await once(this.#events, 'acknowledged');
    }
  }

  /** Checks on every node that the balances match the transfers, and that each outcome was true. */
  async check(): Promise<Omit<RemoteBankReport, 'leaderKills'>> {
    const count = (outcome: Outcome): number => this.#outcomes.filter((other) => other === outcome).length;
    let [applied, total] = [0, 0];
    for (const client of IDS.map((id) => createClient({ url: this.#urlOf(id) }))) {
      const queries = ['SELECT sum(balance) FROM account', WRONG_BALANCES, 'SELECT id FROM transfer'];
      const [sum, wrong, transfers] = await client.batch(queries, 'read');
      const ids = transfers?.rows.map((row) => Number(row[0])) ?? [];
      const found = new Set(ids);
      [applied, total] = [ids.length, Number(sum?.rows[0]?.[0])];
      assert.deepEqual([total, wrong?.rows, found.size], [ACCOUNTS * OPENING_BALANCE, [], ids.length]);
      for (const [id, outcome] of this.#outcomes.entries()) {
        assert.ok(outcome === 'unknown' || found.has(id) === (outcome === 'acknowledged'), `${id} was ${outcome}`);
      }
    }
    const [acknowledged, failed, unknown] = [count('acknowledged'), count('failed'), count('unknown')];
    return { total, acknowledged, failed, unknown, unknownButApplied: applied - acknowledged };
  }

  async #transferUntilStopped(): Promise<void> {
    while (!this.#isStopping) {
      const id = this.#outcomes.push('unknown') - 1;
      const times = { beganMs: systemClock.wallMs(), acknowledgedMs: Number.POSITIVE_INFINITY };
      this.times.push(times);
      const [source, offset] = [this.#random.below(ACCOUNTS), 1 + this.#random.below(ACCOUNTS - 1)];
      const transfer = { id, source, target: (source + offset) % ACCOUNTS, amount: 1 + this.#random.below(9) };
      try {
        await this.#random.pick([inStatement, inBatch, inTransaction])(
          createClient({ url: this.#urlOf(this.#random.pick<number>(IDS)) }),
          transfer,
        );
        this.#outcomes[id] = 'acknowledged';
        times.acknowledgedMs = systemClock.wallMs();
        this.#events.emit('acknowledged');
      } catch (error) {
        const code = codeOf(error);
        if (UNEXPECTED.test(String(code))) {
          throw error;
        }
        this.#outcomes[id] = NOT_APPLIED.has(code) ? 'failed' : 'unknown';
        await pause(BACKOFF_MS);
      }
    }
  }
}

/** The code of the innermost cause that has one. */
function codeOf(error: unknown): unknown {
  return error instanceof Error ? (codeOf(error.cause) ?? Object(error).code) : undefined;
}

async function inStatement(client: Client, transfer: Transfer): Promise<void> {
  await client.execute('INSERT INTO payment VALUES (:id, :source, :target, :amount)', transfer);
}

async function inBatch(client: Client, transfer: Transfer): Promise<void> {
  const { source, target, amount } = transfer;
  const add = 'UPDATE account SET balance = balance + ? WHERE id = ?';
  await client.batch([[add, [-amount, source]], [add, [amount, target]], record(transfer)], 'write');
}

/** Computes the balances in the client, which loses money unless transactions are serializable. */
async function inTransaction(client: Client, transfer: Transfer): Promise<void> {
  const { source, target, amount } = transfer;
  const transaction = await client.transaction('write');
  try {
    for (const [id, change] of [
      [source, -amount],
      [target, amount],
    ] as const) {
      const { rows } = await transaction.execute({ sql: 'SELECT balance FROM account WHERE id = ?', args: [id] });
      const args = [Number(rows[0]?.[0]) + change, id];
      await transaction.execute({ sql: 'UPDATE account SET balance = ? WHERE id = ?', args });
    }
    await transaction.execute(record(transfer));
    await transaction.commit();
  } finally {
    transaction.close();
  }
}

function record(transfer: Transfer): InStatement {
  return { sql: 'INSERT INTO transfer VALUES (:id, :source, :target, :amount)', args: transfer };
}

/**
 * Lets one node execute single statements on behalf of another.
 *
 * A node that is waiting for the write token offers its statements in a log entry. The next writer executes them in its
 * own batch, whose entry carries the results. The sender executes any statement that got no result, for example because
 * it failed, once it holds the token. So errors are never serialized, and no node depends on a particular peer.
 *
 * Each statement is applied at most once. An offer ends with the first accepted batch that carries results for its
 * sender or was written by its sender. A node takes an offer only if it has seen every batch since the offer was made,
 * and its own batch is accepted only if no other batch intervenes.
 */
import { msgpackCodec } from 'zlayer-consensus';
import { runStatement, type Statement } from '../database/transaction.ts';
import { Connection } from '../sql/connection.ts';
import { checkSql } from '../sql/sql.ts';
import type { Envelope } from './envelope.ts';
import type { Run } from './replica.ts';
import { ORDINARY, WaitingTransaction } from './waiting-transaction.ts';

interface Offer {
  /** Sequence number among the sender's offers. */
  readonly number: number;
  /** ID of the sender's latest batch when it made the offer. */
  readonly baseId: string;
  readonly statements: readonly Uint8Array[];
}

/** The results of a prefix of an offer's statements. */
interface OfferResult {
  readonly to: string;
  readonly number: number;
  readonly results: Uint8Array[];
}

export interface DelegatedWork {
  readonly transactions: readonly WaitingTransaction[];
  /** Encodes the results for the log entry. Call it after the transactions have run. */
  readonly offerResults: () => Uint8Array | undefined;
}

export const NO_DELEGATED_WORK: DelegatedWork = { transactions: [], offerResults: () => undefined };

const OFFERS = msgpackCodec<Offer, readonly OfferResult[]>();
const STATEMENTS = msgpackCodec<Statement, unknown>();
/** Size limit for the statements of an offer, and separately for their results. The sender executes the rest itself. */
const BYTES_MAX = 128 * 1024;
/** An offer expires after this many batches. */
const RECENT_MAX = 16;

export class Delegation {
  readonly #ownId: string;
  /** The most recent batches, oldest first, each with the senders whose offers it ended. */
  #recent: { readonly previousId: string; readonly served: readonly string[] }[] = [];
  /** Open offers of other nodes, by sender. */
  readonly #open = new Map<string, Offer>();
  #offered: readonly WaitingTransaction[] = [];
  #number = 0;

  constructor(ownId: string) {
    this.#ownId = ownId;
  }

  /** This node's offered transactions, which another node may execute at any time. */
  get offered(): readonly WaitingTransaction[] {
    return this.#offered;
  }

  /**
   * Encodes an offer of the longest delegable prefix of `waiting`. Returns undefined if that is empty or an offer is
   * open.
   */
  offer(waiting: readonly WaitingTransaction[], baseId: string): Uint8Array | undefined {
    const statements = this.#offered.length === 0 ? encodeStatements(waiting) : [];
    if (statements.length === 0) {
      return undefined;
    }
    this.#offered = waiting.slice(0, statements.length);
    this.#number += 1;
    return OFFERS.encodeRequest({ number: this.#number, baseId, statements });
  }

  /** Call for each entry that has no batch. `batchId` is the ID of this node's latest batch. */
  onOffer({ sender, delegation }: Envelope, batchId: string): void {
    if (delegation === undefined || sender === this.#ownId) {
      return;
    }
    const offer = OFFERS.decodeRequest(delegation);
    const since = [...this.#recent.map(({ previousId }) => previousId), batchId].indexOf(offer.baseId);
    if (since >= 0 && !this.#recent.slice(since).some(({ served }) => served.includes(sender))) {
      this.#open.set(sender, offer);
    }
  }

  /**
   * Call for each accepted batch. Resolves this node's delegated transactions, and returns the senders that got
   * results.
   */
  onBatch({ sender, delegation }: Envelope, previousId: string): readonly string[] {
    const offerResults = delegation === undefined ? [] : OFFERS.decodeResponse(delegation);
    const resultRecipients = offerResults.map(({ to }) => to);
    const served = [sender, ...resultRecipients];
    this.#recent = [...this.#recent.slice(1 - RECENT_MAX), { previousId, served }];
    for (const [name, { baseId }] of this.#open) {
      if (served.includes(name) || !this.#recent.some((batch) => batch.previousId === baseId)) {
        this.#open.delete(name);
      }
    }
    const own = offerResults.find(({ to, number }) => to === this.#ownId && number === this.#number);
    for (const [index, result] of own?.results.entries() ?? []) {
      this.#offered[index]?.end({ result: STATEMENTS.decodeResponse(result) });
    }
    if (served.includes(this.#ownId)) {
      this.#offered = [];
    }
    return resultRecipients;
  }

  /** Takes all open offers for this node's next batch. If that batch fails or loses, this node does not retry them. */
  take(): DelegatedWork {
    const offerResults: OfferResult[] = [];
    const transactions = [...this.#open].flatMap(([to, { number, statements }]) => {
      const results: Uint8Array[] = [];
      offerResults.push({ to, number, results });
      return transactionsOf(statements, results);
    });
    this.#open.clear();
    const encode = (): Uint8Array => OFFERS.encodeResponse(offerResults.filter(({ results }) => results.length > 0));
    return offerResults.length === 0 ? NO_DELEGATED_WORK : { transactions, offerResults: encode };
  }

  /** Drops all offers. Call it when this node is about to skip batches. */
  reset(): void {
    this.#recent = [];
    this.#open.clear();
    this.#offered = [];
  }
}

function encodeStatements(waiting: readonly WaitingTransaction[]): readonly Uint8Array[] {
  const statements: Uint8Array[] = [];
  let byteCount = 0;
  for (const { kind, isLocalOnly } of waiting) {
    const bytes = kind.statement === null || isLocalOnly ? null : tryEncode(kind.statement);
    byteCount += bytes?.byteLength ?? 0;
    if (bytes === null || byteCount > BYTES_MAX) {
      break;
    }
    statements.push(bytes);
  }
  return statements;
}

/** Returns null for an invalid statement. It is then executed locally, which reports the error to its caller. */
function tryEncode(statement: Statement): Uint8Array | null {
  try {
    checkSql(statement.query);
    return STATEMENTS.encodeRequest(statement);
  } catch {
    return null;
  }
}

/** Creates transactions that append to `results`. After one fails, the rest do nothing, which preserves their order. */
function transactionsOf(statements: readonly Uint8Array[], results: Uint8Array[]): readonly WaitingTransaction[] {
  let byteCount = 0;
  return statements.map((bytes, index) => {
    const run: Run = (writer) => {
      if (results.length < index) {
        return;
      }
      const result = STATEMENTS.encodeResponse(runStatement(Connection.of(writer), STATEMENTS.decodeRequest(bytes)));
      byteCount += result.byteLength;
      if (byteCount > BYTES_MAX) {
        throw new RangeError('the results of delegated statements exceed the size limit');
      }
      results.push(result);
    };
    const transaction = new WaitingTransaction(run, ORDINARY, () => undefined);
    transaction.isSettled = true;
    return transaction;
  });
}

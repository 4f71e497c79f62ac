/**
 * Statements that one node runs for another. A node that has to wait for its turn offers its statements in the log; whoever
 * writes next runs them in its own group, whose entry brings the results. What is not answered, because it failed for
 * instance, the node runs itself when its turn comes: so errors never travel, and nobody waits for a certain node.
 *
 * Each counts once. An offer ends with the first group that answers its sender or comes from it. A node takes an offer only
 * if it has seen all groups since that was made, and its own group counts only if no other one comes in between.
 */
import { msgpackCodec } from 'zlayer-consensus';
import { runStatement, type Statement } from '../database/transaction.ts';
import { Connection } from '../sql/connection.ts';
import { checkSql } from '../sql/sql.ts';
import type { Envelope } from './envelope.ts';
import type { Run } from './replica.ts';
import { ORDINARY, WaitingTransaction } from './waiting-transaction.ts';

interface Offer {
  /** Counts the offers of a sender. */
  readonly number: number;
  /** The newest group that the sender had. */
  readonly baseId: string;
  readonly statements: readonly Uint8Array[];
}

/** To the first statements of an offer. */
interface OfferResult {
  readonly to: string;
  readonly number: number;
  readonly results: Uint8Array[];
}

export interface DelegatedWork {
  readonly transactions: readonly WaitingTransaction[];
  /** For the entry, once they have run. */
  readonly offerResults: () => Uint8Array | undefined;
}

export const NO_DELEGATED_WORK: DelegatedWork = { transactions: [], offerResults: () => undefined };

const OFFERS = msgpackCodec<Offer, readonly OfferResult[]>();
const STATEMENTS = msgpackCodec<Statement, unknown>();
/** Of the statements of an offer, and of their results. The sender runs the rest itself. */
const BYTES_MAX = 128 * 1024;
/** An offer that was made more groups ago is not taken. */
const RECENT_MAX = 16;

export class Delegation {
  readonly #ownId: string;
  /** The newest groups, oldest first, each with the senders whose offers it has ended. */
  #recent: { readonly previousId: string; readonly served: readonly string[] }[] = [];
  /** Of other nodes, by sender. */
  readonly #open = new Map<string, Offer>();
  #offered: readonly WaitingTransaction[] = [];
  #number = 0;

  constructor(ownId: string) {
    this.#ownId = ownId;
  }

  /** What another node may do at any moment. */
  get offered(): readonly WaitingTransaction[] {
    return this.#offered;
  }

  /** Offers the first of them, up to one that can't travel. Nothing if there is none, or an offer is open. */
  offer(waiting: readonly WaitingTransaction[], baseId: string): Uint8Array | undefined {
    const statements = this.#offered.length === 0 ? encodeStatements(waiting) : [];
    if (statements.length === 0) {
      return undefined;
    }
    this.#offered = waiting.slice(0, statements.length);
    this.#number += 1;
    return OFFERS.encodeRequest({ number: this.#number, baseId, statements });
  }

  /** To be called with each entry without a group. `batchId`: the newest one here. */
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

  /** To be called with each group that counts. Settles what it did for this node, and returns whom it answers. */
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

  /** For the next group of this node, and no other: if that fails or loses, they are not tried here again. */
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

  /** This node will miss some groups. */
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

/** What is wrong with one, its caller hears when it runs here. */
function tryEncode(statement: Statement): Uint8Array | null {
  try {
    checkSql(statement.query);
    return STATEMENTS.encodeRequest(statement);
  } catch {
    return null;
  }
}

/** Each adds to `results`. After one has failed the others do nothing, so that they keep their order. */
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
        throw new RangeError('the results are too large to travel');
      }
      results.push(result);
    };
    const transaction = new WaitingTransaction(run, ORDINARY, () => undefined);
    transaction.isSettled = true;
    return transaction;
  });
}

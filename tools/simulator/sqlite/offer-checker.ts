/**
 * Checks the race for an offered write lease: either the writer uses it, or the consensus thread releases it. A violation
 * would only make a transaction fail with `TIMEOUT`, which the results of a run with faults cannot reveal.
 */
import type { ConsensusNode } from 'zlayer-consensus';
import { decodeEnvelope } from '../../../packages/sqlite/src/replica/envelope.ts';
import type { Proposer } from '../../../packages/sqlite/src/replica/state-machine/entry-proposer.ts';
import type { Tally } from '../tally.ts';
import type { SqliteSituation } from './sqlite-situations.ts';

type Node = Pick<ConsensusNode<Uint8Array, unknown>, 'propose'>;

export interface OfferListener {
  readonly onReleased: () => void;
  readonly onViolation: (error: Error) => void;
}

export class OfferChecker {
  readonly #situations: Tally<SqliteSituation>;
  readonly #listener: OfferListener;
  /** The fate of the latest offer. Null once the writer has appended another entry. */
  #offer: 'open' | 'used' | 'released' | null = null;
  #isReleasing = false;

  constructor(situations: Tally<SqliteSituation>, listener: OfferListener) {
    this.#situations = situations;
    this.#listener = listener;
  }

  /** Wraps the node through which the `LeaseRenewer` proposes. */
  observeRenewer(node: Node): Node {
    return {
      propose: (entry, options) => {
        if (decodeEnvelope(entry).holdsLease || this.#offer === null) {
          return node.propose(entry, options);
        }
        this.#settle('released');
        this.#isReleasing = true;
        this.#listener.onReleased();
        return node.propose(entry, options).finally(() => {
          this.#isReleasing = false;
        });
      },
    };
  }

  observeWriter(proposer: Proposer): Proposer {
    return {
      ...proposer,
      propose: (entry) => {
        const isRetaken = this.#offer === 'released' && this.#isReleasing && decodeEnvelope(entry).holdsLease;
        this.#situations.count('lease taken again before its release was applied', isRetaken);
        this.#offer = null;
        return proposer.propose(entry);
      },
      renewLease: (renewal, limitMs) => {
        if (renewal !== null) {
          this.#settle('used');
        }
        proposer.renewLease?.(renewal, limitMs);
      },
      offerLease: (offer) => {
        this.#offer = 'open';
        proposer.offerLease?.(offer);
      },
    };
  }

  /** Call before a shutdown, which also releases a lease that is in use. */
  stop(): void {
    this.#offer = null;
  }

  #settle(fate: 'used' | 'released'): void {
    if (this.#offer === 'open') {
      this.#offer = fate;
      this.#situations.count(`offered lease ${fate}`);
    } else if (this.#offer !== null && this.#offer !== fate) {
      this.#listener.onViolation(
        new Error('a transaction has used an offered lease that the consensus thread has released'),
      );
    }
  }
}

/**
 * The oracle for one machine of the workload `deploy`: a state that is fenced, or part of a reported split, is never
 * replaced before it is saved, and only the operator clears a fence.
 */

import type { NodeEvent } from '../../../packages/consensus/src/base/telemetry/events.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Ledger } from './releases.ts';

type Fees = ReadonlyMap<number, number>;

export class VerdictOracle {
  /** Set once the operator has begun to replace states. */
  mayClear = false;
  readonly #id: NodeId;
  readonly #onViolation: (property: string, message: string) => void;
  /** The health reasons that the machine has reported and not withdrawn, in any of its processes. */
  readonly #reported = new Set<string>();
  #isFenced = false;
  /** The state when the node was fenced, until it is replaced. The node has served nothing later. */
  #fenced: Fees | null = null;
  /** The state in each snapshot, by its index. */
  readonly #snapshots = new Map<number, Fees>();
  readonly #backups: Fees[] = [];

  constructor(id: NodeId, onViolation: (property: string, message: string) => void) {
    this.#id = id;
    this.#onViolation = onViolation;
  }

  /** @param mayHaveChanged True after a crash, whose replay the operator may have accepted although it differs. */
  started(codes: readonly string[], ledger: Ledger, mayHaveChanged: boolean): void {
    const isLost = (code: string): boolean => this.#reported.has(code) && !codes.includes(code);
    if (isLost('STATE_DIVERGED') && !this.mayClear) {
      this.#onViolation('only the operator clears a verdict', `a restart of node ${this.#id} has ended its fence`);
    }
    if (this.#fenced !== null && mayHaveChanged) {
      this.#fenced = new Map([...this.#fenced].filter(([id, fee]) => ledger.payments.get(id)?.fee === fee));
    }
    this.#reported.clear();
    for (const code of codes) {
      this.#reported.add(code);
    }
  }

  /** Call it after each callback of the process. */
  settled(isFenced: boolean, ledger: () => Ledger): void {
    if (isFenced !== this.#isFenced) {
      this.#isFenced = isFenced;
      this.#fenced = isFenced ? feesOf(ledger()) : null;
    }
  }

  event(event: NodeEvent): void {
    if (event.type === 'reason-stated') {
      this.#reported.add(event.reason.code);
    } else if (event.type === 'reason-withdrawn') {
      this.#reported.delete(event.code);
      if (event.code === 'STATE_DIVERGED' && !this.mayClear) {
        this.#onViolation('only the operator clears a verdict', `node ${this.#id} has ended its fence by itself`);
      }
    }
  }

  viewed(index: number, ledger: Ledger): void {
    this.#snapshots.set(index, feesOf(ledger));
  }

  saved(index: number): void {
    this.#backups.push(this.#snapshots.get(index) ?? new Map());
  }

  /** Call it before a running node restores a snapshot. */
  replacing(ledger: Ledger): void {
    const isFenced = this.#reported.has('STATE_DIVERGED');
    const disputed = this.#reported.has('STATES_DIFFER') ? feesOf(ledger) : null;
    const required = isFenced ? this.#fenced : disputed;
    const isSaved = this.#backups.some((backup) => [...(required ?? [])].every(([id, fee]) => backup.get(id) === fee));
    if (required !== null && !isSaved) {
      this.#onViolation('a disputed state is saved first', `node ${this.#id} replaces a state that is in no backup`);
    }
    this.#fenced = null;
  }
}

function feesOf({ payments }: Ledger): Fees {
  return new Map([...payments].map(([id, { fee }]) => [id, fee]));
}

/**
 * Tracks the requests to a randomized cluster. Each must get exactly one result, and reads must see committed entries.
 */
import assert from 'node:assert/strict';
import type { Effect } from '../../src/core/effect.ts';
import type { LogIndex, NodeId } from '../../src/core/ids.ts';
import type { Input, ReadPolicy } from '../../src/core/input.ts';
import type { MembershipChange } from '../../src/core/membership/membership.ts';
import type { TestNode } from './core-node.ts';
import { type SafetyOracle, SafetyViolation } from './safety-oracle.ts';

interface Waiting {
  readonly node: NodeId;
  readonly kind: 'read' | 'change' | 'transfer';
  /** The commit index when a read arrived. */
  readonly committedIndex: LogIndex;
  /** True if the node lost its leadership during the request, so the outcome of a change may stay unknown. */
  isLost: boolean;
}

export class RequestLedger {
  readonly #oracle: SafetyOracle;
  readonly #waiting = new Map<number, Waiting>();
  #nextId = 1;

  constructor(oracle: SafetyOracle) {
    this.#oracle = oracle;
  }

  propose(node: TestNode, ...proposals: Input[]): void {
    const results = node.stepAll(proposals).filter(({ type }) => type === 'proposed');
    assert.equal(results.length, proposals.length, 'every proposal has one result');
  }

  read(node: TestNode, policy: ReadPolicy): void {
    const id = this.#open(node, 'read');
    this.#ask(node, { type: 'read', id, policy });
  }

  change(node: TestNode, change: MembershipChange, retain: boolean): void {
    const id = this.#open(node, 'change');
    this.#ask(node, { type: 'change-membership', id, change, retain });
  }

  transfer(node: TestNode, to: NodeId | null): void {
    const id = this.#open(node, 'transfer');
    this.#ask(node, { type: 'transfer', id, to });
  }

  onEffect(node: TestNode, effect: Effect): void {
    switch (effect.type) {
      case 'read-granted':
        this.#granted(node, effect.id, effect.readLogId.index);
        break;
      case 'read-rejected':
      case 'transfer-done':
      case 'transfer-rejected':
      case 'membership-changed':
      case 'membership-rejected':
        // ID 0 is the initialization.
        if (effect.id !== 0) {
          this.#close(effect.id);
        }
        break;
      case 'role-changed':
        if (effect.role !== 'leader') {
          this.#loseLeadership(node.id);
        }
        break;
      case 'peer-recovering':
        throw new SafetyViolation('durable appends', `${node.id} thinks that ${effect.peer} lost its log`);
      case 'committed-contradicted':
        throw new SafetyViolation('leader completeness', `${node.id} has committed another entry than ${effect.by}`);
      case 'claim-rejected':
        throw new SafetyViolation('election safety', `${effect.by} and ${effect.leaderId} lead term ${effect.term}`);
      default:
        break;
    }
  }

  /** Discards the node's pending requests, which never get a result. */
  onCrash(id: NodeId): void {
    for (const [request, { node }] of this.#waiting) {
      if (node === id) {
        this.#waiting.delete(request);
      }
    }
  }

  /** Call this only when the cluster is idle. */
  assertAllAnswered(): void {
    const forgotten = [...this.#waiting].filter(([, { kind, isLost }]) => kind !== 'change' || !isLost);
    assert.deepEqual(forgotten, [], 'every request has a result');
  }

  #open({ id: node }: TestNode, kind: Waiting['kind']): number {
    const id = this.#nextId;
    this.#nextId += 1;
    this.#waiting.set(id, { node, kind, committedIndex: this.#oracle.committedIndex, isLost: false });
    return id;
  }

  #ask(node: TestNode, input: Input): void {
    node.step(input);
  }

  #granted(node: TestNode, id: number, readIndex: LogIndex): void {
    const { committedIndex } = this.#close(id);
    if (readIndex >= committedIndex) {
      return;
    }
    throw new SafetyViolation(
      'linearizable reads',
      `${node.id} reads at ${readIndex}, committed was ${committedIndex}`,
    );
  }

  #close(id: number): Waiting {
    const waiting = this.#waiting.get(id);
    if (waiting === undefined) {
      throw new SafetyViolation('one answer', `request ${id} is answered again`);
    }
    this.#waiting.delete(id);
    return waiting;
  }

  #loseLeadership(id: NodeId): void {
    for (const waiting of this.#waiting.values()) {
      if (waiting.node === id) {
        waiting.isLost = true;
      }
    }
  }
}

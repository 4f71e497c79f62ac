/** Checks what each request does to the key-value store, which coordination and etcd share. */
import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import type { ConsensusNode } from 'zlayer-consensus';
import type { KeyRange, KeyValue } from 'zlayer-coordination';
import type { LeaseState, Request, Response, Watch } from 'zlayer-coordination/store';
import { CoordinationStateMachine } from '../../../packages/coordination/src/state-machine/coordination-state-machine.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { assertNoSecret, type Reply, SECRET } from './request-frames.ts';

/** A confined client may use the keys with this prefix. */
export const OWN_PREFIX = 'own/';

/** Long enough that no lease expires, or gets a checkpoint, during a frame. */
export const TTL_MS = 3_600_000;

const FOREIGN_LEASE = 9n;
const ALL_KEYS = { key: Uint8Array.of(0), end: Uint8Array.of(0) };

export function randomKey(random: SeededRandom): Uint8Array {
  return bytesOf(`${random.chance(0.85) ? OWN_PREFIX : 'other/'}${random.below(6)}`);
}

export function randomRange(random: SeededRandom): KeyRange {
  const key = randomKey(random);
  return random.chance(0.5)
    ? { key }
    : { key, end: bytesOf(random.pick(['own/5', 'own/9', 'own0', 'own0', 'own1', '\0'])) };
}

export function randomLease(random: SeededRandom): bigint {
  return random.pick([1n, 2n, 3n, FOREIGN_LEASE]);
}

interface Content {
  readonly keys: readonly KeyValue[];
  readonly leases: readonly LeaseState[];
  readonly revisions: CoordinationStateMachine['revisions'];
  readonly settingsVersion: number;
}

export class StoreChecker {
  readonly #node: ConsensusNode<Request, Response>;
  readonly #state: CoordinationStateMachine;
  readonly #watch: Watch;
  /** The keys according to the watch. */
  readonly #watched = new Map<string, KeyValue>();
  #eventCount = 0;
  #watchError: unknown = null;

  constructor(node: ConsensusNode<Request, Response>) {
    const state = node.raft.runtime.stateMachine.read?.((view) => view);
    assert.ok(state instanceof CoordinationStateMachine);
    this.#node = node;
    this.#state = state;
    this.#watch = state.watch(ALL_KEYS);
    this.#follow().catch((error: unknown) => {
      this.#watchError = error;
    });
  }

  get revision(): number {
    return this.#state.revisions.newest;
  }

  /** Writes foreign keys on both sides of `OWN_PREFIX`. */
  async populate(): Promise<void> {
    await this.#node.propose({ type: 'grant', lease: FOREIGN_LEASE, ttlMs: TTL_MS });
    for (const key of ['other/0', 'other/1', 'other/2', `other/${SECRET}`, `own0${SECRET}`]) {
      await this.#node.propose({ type: 'put', key: bytesOf(key), value: bytesOf(SECRET), lease: FOREIGN_LEASE });
    }
    await this.#awaitWatch();
  }

  read(): Content {
    return contentOf(this.#state);
  }

  /** Runs `send`, and checks its reply and its effect. */
  async check(send: () => Promise<Reply>, isConfined: boolean): Promise<Reply> {
    const [before, eventCount] = [this.read(), this.#eventCount];
    const reply = await send();
    // A mutated TTL must not expire during a later request, which would then seem to have changed the store.
    for (const { lease } of this.#state.leases().filter(({ ttlMs }) => ttlMs < TTL_MS)) {
      await this.#node.propose({ type: 'revoke', lease });
    }
    await this.#awaitWatch();
    const after = this.read();
    if (isConfined) {
      assertNoSecret(reply);
      assert.deepEqual(foreignPart(after), foreignPart(before), 'a confined client has changed foreign data');
    }
    if (reply.outcome === 'rejected') {
      assert.equal(this.#eventCount, eventCount, 'a failed request has reached a watch');
      assert.deepEqual(after, before, 'a failed request has changed the store');
    }
    const stored = new Map(after.keys.map((each) => [textOf(each.key), each]));
    // Cloning turns each `Buffer` into a `Uint8Array`.
    assert.deepEqual(structuredClone(this.#watched), structuredClone(stored), 'a watch differs from the store');
    return reply;
  }

  async #awaitWatch(): Promise<void> {
    while (this.#watch.idleRevision === null) {
      assert.ifError(this.#watchError);
      await setImmediate();
    }
  }

  async #follow(): Promise<void> {
    for await (const { events } of this.#watch) {
      this.#eventCount += events.length;
      for (const event of events) {
        if (event.type === 'put') {
          this.#watched.set(textOf(event.keyValue.key), event.keyValue);
        } else {
          this.#watched.delete(textOf(event.key));
        }
      }
    }
  }
}

export function contentOf(state: unknown): Content {
  assert.ok(state instanceof CoordinationStateMachine);
  const { revisions, settingsVersion } = state;
  const { keyValues } = state.range({ type: 'range', ...ALL_KEYS });
  return { keys: keyValues, leases: state.leases(), revisions, settingsVersion };
}

function foreignPart({ keys, leases, settingsVersion }: Content): object {
  return {
    keys: keys.filter(({ key }) => !textOf(key).startsWith(OWN_PREFIX)),
    lease: leases.find(({ lease }) => lease === FOREIGN_LEASE),
    settingsVersion,
  };
}

export function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('latin1');
}

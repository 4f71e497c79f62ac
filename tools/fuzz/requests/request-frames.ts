/** The frame of every target that sends requests: a new node, a series of mutated requests, and a restart. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import type { CommonNodeOptions, ConsensusNode } from 'zlayer-consensus';
import type { StateMachine } from 'zlayer-consensus/ports';
import { ReplicatedState } from '../../../packages/consensus/src/engine/apply/replicated-state.ts';
import { SILENT } from '../../../packages/consensus/test/support/cluster.ts';
import { quickDirectory } from '../../../packages/etcd/test/support/quick-directory.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { Finding, type FrameCounts, type FrameOutcome, type FuzzTarget } from '../run/target.ts';
import { fieldNamesIn, RequestMutator, textsIn } from './request-mutator.ts';

const REQUESTS_PER_FRAME = 500;

/** Part of all data that a confined client must not read. No request contains it. */
export const SECRET = 'secret';

export const TOKENS = { confined: 'the-token-of-the-confined-client', admin: 'the-token-of-the-operator' } as const;

export interface Call {
  readonly method: string;
  readonly request: unknown;
}

/** A running node with its clients. */
export interface Subject {
  readonly node: ConsensusNode<unknown, unknown>;
  /** Writes the initial data. It is not called after the restart. */
  populate(): Promise<void>;
  validCall(random: SeededRandom): Call;
  /** Sends a call, and throws if its result or its effect is wrong. */
  send(call: Call): Promise<FrameOutcome>;
  /** Returns the part of the state that only requests change, and time does not. */
  read(): Promise<unknown>;
  /** Creates an empty state machine of the type that the node has. */
  createStateMachine(directory: string): StateMachine<unknown, unknown>;
  /** For a state machine without a checksum: returns the data that is compared instead, from the argument of a query. */
  readonly contentOf?: (view: unknown) => unknown;
  stop(): Promise<void>;
}

export type SubjectOptions = CommonNodeOptions & { readonly directory: string };

interface RequestTarget<Variant> {
  /** The folders of `packages` from which the names of extra fields are taken. */
  readonly sources: readonly string[];
  /** Each frame uses one of these. */
  readonly variants: readonly Variant[];
  start(options: SubjectOptions, variant: Variant): Promise<Subject>;
}

export function requestTarget<const Variant>({ sources, variants, start }: RequestTarget<Variant>): FuzzTarget {
  return {
    async prepare() {
      const names = fieldNamesIn(sources);
      const [address = ''] = await freeAddresses(1);
      return async (random) => {
        const folder = quickDirectory();
        const variant = random.pick(variants);
        const options = optionsOf(address, join(folder, 'node'));
        let subject = await start(options, variant);
        try {
          await subject.populate();
          const counts = await sendAll(subject, new RequestMutator(random, names), random);
          await checkReplayAndSnapshot(subject, folder);
          const state = await subject.read();
          await subject.stop();
          subject = await start(options, variant);
          assert.deepEqual(await subject.read(), state, 'a restart has changed the state');
          return counts;
        } finally {
          await subject.stop();
          rmSync(folder, { recursive: true });
        }
      };
    },
  };
}

function optionsOf(address: string, directory: string): SubjectOptions {
  return {
    id: 1,
    address,
    peers: [address],
    directory,
    logger: SILENT,
    // Without snapshots, the log stays complete for the replay.
    config: { ...REAL_TIME_CONFIG, snapshotLogsSinceLast: 0, snapshotLogBytesSinceLast: 0, minFreeDiskBytes: 0 },
    authToken: 'the-token-of-the-nodes',
    credentials: { confined: { role: 'write', token: TOKENS.confined }, admin: { role: 'admin', token: TOKENS.admin } },
  };
}

async function sendAll(subject: Subject, mutator: RequestMutator, random: SeededRandom): Promise<FrameCounts> {
  const counts = { rejected: 0, accepted: 0 };
  for (let number = 0; number < REQUESTS_PER_FRAME; number += 1) {
    const { method, request } = subject.validCall(random);
    const call = { method, request: mutator.mutate(request) };
    try {
      counts[await subject.send(call)] += 1;
      subject.node.signal.throwIfAborted();
    } catch (error) {
      const shown = inspect(call, {
        depth: 8,
        breakLength: Number.POSITIVE_INFINITY,
        compact: true,
        maxStringLength: 100,
      });
      throw new Finding(`request ${number}: ${String(subject.node.signal.reason ?? error)}\n  ${shown}`, null, error);
    }
  }
  assert.ok(counts.accepted > 0, 'the node has refused even the valid requests');
  return counts;
}

/** Applies the node's log to a new state, restores another from a snapshot of that, and compares all three checksums. */
async function checkReplayAndSnapshot({ node, createStateMachine, contentOf }: Subject, folder: string): Promise<void> {
  const { stateMachine, logStore, codec } = node.raft.runtime;
  const checksumOf = async (state: ReplicatedState) =>
    contentOf === undefined
      ? (await state.checksum?.(true))?.checksum
      : { at: state.applied().lastApplied, content: state.read?.(contentOf) };
  const expected = await checksumOf(stateMachine);
  assert.ok(expected, 'the state has no checksum');
  const replayed = new ReplicatedState(createStateMachine(join(folder, 'replayed')), codec);
  const restored = new ReplicatedState(createStateMachine(join(folder, 'restored')), codec);
  const identity = { nodeId: 1, instanceId: 'copy', clusterId: 'copy/cluster', clusterName: 'cluster' };
  try {
    await Promise.all([replayed.open(identity), restored.open(identity)]);
    const endIndex = expected.at.index + 1;
    for (let index = 1; index < endIndex; index = replayed.applied().lastApplied.index + 1) {
      const entries = await logStore.read(index, endIndex, 1024 * 1024);
      await replayed.apply(
        entries.map((entry) => ({ entry, from: 0, to: entry.count, decoded: null })),
        null,
      );
    }
    assert.deepEqual(await checksumOf(replayed), expected, 'a replay of the log gives another state');
    const snapshot = await replayed.snapshot();
    const { lastApplied: lastLogId, lastTimeMs, membership } = snapshot.applied;
    await restored.restore({ id: 'copy', lastLogId, lastTimeMs, membership }, snapshot.codecId, snapshot.chunks());
    await snapshot.close();
    assert.deepEqual(await checksumOf(restored), expected, 'a snapshot gives another state');
  } finally {
    await Promise.all([replayed.close(), restored.close()]);
  }
}

/** The result of a call. For a failed call, `value` has the code and the message of its error. */
export interface Reply {
  readonly outcome: FrameOutcome;
  readonly value: unknown;
}

export async function replyOf(call: () => Promise<unknown>): Promise<Reply> {
  try {
    return { outcome: 'accepted', value: await call() };
  } catch (error) {
    const { code, message } = Object(error);
    return { outcome: 'rejected', value: { code, message } };
  }
}

export function assertNoSecret({ value }: Reply): void {
  assert.ok(!textsIn(value).some((text) => text.includes(SECRET)), 'a confined client has read foreign data');
}

/** State machines with one bug each, and the cases that catch it. */
import assert from 'node:assert/strict';
import { msgpackCodec } from '../../../consensus/src/codec/msgpack-codec.ts';
import { blankEntry, type Entry } from '../../../consensus/src/core/entry.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../../../consensus/src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../../consensus/src/core/message.ts';
import { FailedRequest } from '../../../consensus/src/ports/apply-function.ts';
import type { Codec } from '../../../consensus/src/ports/codec.ts';
import type { AppliedState, ApplyResult, StateSnapshot } from '../../../consensus/src/ports/state-machine.ts';
import { MemStateMachine, type MemStateMachineOptions } from '../../../consensus/src/storage/memory/index.ts';

export interface Put {
  readonly key: string;
  readonly value: number;
}

type Results = readonly ApplyResult<number | null>[];

/** The application under test. It puts a value into a Map and returns the previous value. */
export class PutMachine extends MemStateMachine<Map<string, number>, Put, number | null> {
  constructor(apply: (state: Map<string, number>, request: Put) => number | null = put, hooks: Hooks = {}) {
    super({ initialState: () => new Map(), apply, ...hooks });
  }
}

type Hooks = Pick<
  MemStateMachineOptions<Map<string, number>, Put, number | null>,
  'snapshot' | 'restore' | 'isSnapshotDetached'
>;

function put(state: Map<string, number>, { key, value }: Put): number | null {
  if (key === 'fail') {
    throw new Error('a request that fails');
  }
  const before = state.get(key) ?? null;
  state.set(key, value);
  return before;
}

export const CODEC: Codec<Put, number | null> = msgpackCodec();

function isFail(payload: Uint8Array): boolean {
  try {
    return CODEC.decodeRequest(payload).key === 'fail';
  } catch {
    return false;
  }
}

const FORMAT = 'zlayer-mem-state/1';

interface Mutant {
  readonly make: () => PutMachine;
  readonly caughtBy: readonly string[];
}

export const MACHINE_MUTANTS: Readonly<Record<string, Mutant>> = {
  'has no result for blank entries': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          return (await super.apply(entries)).filter((result) => result !== undefined);
        }
      })(),
    caughtBy: [
      'D-27 returns one undefined result for each blank or membership entry',
      'returns one result per entry, regardless of batching',
    ],
  },
  'invents results for blank and membership entries': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          return (await super.apply(entries)).map((result) => result ?? null);
        }
      })(),
    caughtBy: ['D-27 returns one undefined result for each blank or membership entry'],
  },
  'depends on how entries are batched': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          const results = await super.apply(entries);
          this.state.set('batches', (this.state.get('batches') ?? 0) + 1);
          return results;
        }
      })(),
    caughtBy: ['returns one result per entry, regardless of batching'],
  },
  'forgets the membership with the next entry': {
    make: () =>
      new (class extends PutMachine {
        override applied(): AppliedState {
          const applied = super.applied();
          const isLast = applied.membership.logId.index === applied.lastApplied.index;
          return isLast ? applied : { ...applied, membership: NO_MEMBERSHIP };
        }
      })(),
    caughtBy: ['D-20 retains the membership when blank entries follow it'],
  },
  'does not report the time of the last entry': {
    make: () =>
      new (class extends PutMachine {
        override applied(): AppliedState {
          return { ...super.applied(), lastTimeMs: 0 };
        }
      })(),
    caughtBy: ['D-20 retains the membership when blank entries follow it'],
  },
  'does not count blank entries as applied': {
    make: () =>
      new (class extends PutMachine {
        #last: AppliedState = { lastApplied: { term: 0, index: 0 }, lastTimeMs: 0, membership: NO_MEMBERSHIP };
        override async apply(entries: readonly Entry[]): Promise<Results> {
          const results = await super.apply(entries);
          this.#last = entries.at(-1)?.kind === 'blank' ? this.#last : super.applied();
          return results;
        }
        override applied(): AppliedState {
          return this.#last;
        }
      })(),
    caughtBy: [
      'D-20 retains the membership when blank entries follow it',
      'D-27 returns one undefined result for each blank or membership entry',
    ],
  },
  'applies a default for an undecodable request': {
    make: () =>
      new (class extends PutMachine {
        override open(codec: Codec<Put, number | null>): Promise<AppliedState> {
          return super.open({
            ...codec,
            decodeRequest: (bytes) => {
              try {
                return codec.decodeRequest(bytes);
              } catch {
                return { key: '', value: 0 };
              }
            },
          });
        }
      })(),
    caughtBy: ['fails on an undecodable request without applying a substitute'],
  },
  'counts a failed entry as applied': {
    make: () =>
      new (class extends PutMachine {
        #failed: AppliedState | null = null;
        override async apply(entries: readonly Entry[]): Promise<Results> {
          try {
            return await super.apply(entries);
          } catch (error) {
            const { logId, timeMs } = entries.at(-2) ?? assert.fail('no entry');
            this.#failed = { ...super.applied(), lastApplied: logId, lastTimeMs: timeMs };
            throw error;
          }
        }
        override applied(): AppliedState {
          return this.#failed ?? super.applied();
        }
      })(),
    caughtBy: ['fails on an undecodable request without applying a substitute'],
  },
  'swallows an exception from apply': {
    make: () =>
      new PutMachine((state, request) => {
        try {
          return put(state, request);
        } catch {
          return null;
        }
      }),
    caughtBy: [
      'fails only the request that throws, regardless of batching',
      'leaves the state unchanged when it reports a failed request as undone',
      'includes failed requests in the checksum, also after a restore',
    ],
  },
  'reports a partial change as undone': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          const results = await super.apply(entries);
          return results.map((result) => {
            if (!(result instanceof FailedRequest)) {
              return result;
            }
            this.state.set('half', this.state.size);
            return new FailedRequest(result.error, { isUndone: true });
          });
        }
      })(),
    caughtBy: [
      'fails only the request that throws, regardless of batching',
      'leaves the state unchanged when it reports a failed request as undone',
    ],
  },
  'leaves failed requests out of its checksum': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          const isFailing = ({ kind, payload }: Entry) => kind === 'normal' && isFail(payload);
          const results = await super.apply(
            entries.map((entry) => (isFailing(entry) ? blankEntry(entry.logId, entry.timeMs) : entry)),
          );
          const failed = new FailedRequest(new Error('a request that fails'), { isUndone: true });
          return results.map((result, position) =>
            entries.slice(position, position + 1).some(isFailing) ? failed : result,
          );
        }
      })(),
    caughtBy: ['includes failed requests in the checksum, also after a restore'],
  },
  'changes the entries it applies': {
    make: () =>
      new (class extends PutMachine {
        override async apply(entries: readonly Entry[]): Promise<Results> {
          const results = await super.apply(entries);
          for (const { payload } of entries) {
            payload.fill(0);
          }
          return results;
        }
      })(),
    caughtBy: ['does not modify the entries that it applies'],
  },
  'changes the state while a snapshot is being read': {
    make: () =>
      new PutMachine(put, {
        snapshot: (state) => state,
        isSnapshotDetached: true,
        restore: async (parts) => {
          const state = new Map<string, number>();
          for await (const part of parts) {
            if (Array.isArray(part)) {
              state.set(part[0], part[1]);
            }
          }
          return state;
        },
      }),
    caughtBy: [
      'isolates a snapshot from entries applied before it is read',
      'isolates a snapshot from entries applied while it is read',
    ],
  },
  'reports the wrong last entry in a snapshot': {
    make: () =>
      new (class extends PutMachine {
        override async snapshot(): Promise<StateSnapshot> {
          const view = await super.snapshot();
          return { ...plain(view), applied: { ...view.applied, lastApplied: { term: 9, index: 99 } } };
        }
      })(),
    caughtBy: ['D-26 reports the last applied entry and the membership in a snapshot'],
  },
  'reports no membership in a snapshot': {
    make: () =>
      new (class extends PutMachine {
        override async snapshot(): Promise<StateSnapshot> {
          const view = await super.snapshot();
          return { ...plain(view), applied: { ...view.applied, membership: NO_MEMBERSHIP } };
        }
      })(),
    caughtBy: [
      'D-26 reports the last applied entry and the membership in a snapshot',
      'D-29 builds a snapshot that can be stored, transferred and restored by another state machine',
    ],
  },
  'never releases a snapshot': {
    make: () =>
      new (class extends PutMachine {
        override async snapshot(): Promise<StateSnapshot> {
          const view = await super.snapshot();
          return { ...plain(view), close: () => Promise.reject(new Error('busy')) };
        }
      })(),
    caughtBy: ['continues applying after a snapshot is closed half-read'],
  },
  'clears its state before it restores': {
    make: () =>
      new (class extends PutMachine {
        override async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
          this.state.clear();
          await super.restore(meta, codecId, chunks);
        }
      })(),
    caughtBy: [
      'leaves the state unchanged when the restore stream fails',
      'leaves the state unchanged when the restore stream ends early',
      'rejects a snapshot in an unknown format without changing its state',
    ],
  },
  'merges a snapshot into its state': {
    make: () =>
      new (class extends PutMachine {
        override async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
          const before = [...this.state];
          await super.restore(meta, codecId, chunks);
          for (const [key, value] of before) {
            this.state.set(key, value);
          }
        }
      })(),
    caughtBy: ['replaces both an older and a newer state on restore'],
  },
  'accepts a snapshot in any format': {
    make: () =>
      new (class extends PutMachine {
        override restore(meta: SnapshotMeta, _codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
          return super.restore(meta, FORMAT, chunks);
        }
      })(),
    caughtBy: ['rejects a snapshot in an unknown format without changing its state'],
  },
  'treats a stream error as the end of the snapshot': {
    make: () =>
      new (class extends PutMachine {
        override restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
          return super.restore(meta, codecId, chunks).catch(() => {});
        }
      })(),
    caughtBy: [
      'leaves the state unchanged when the restore stream fails',
      'leaves the state unchanged when the restore stream ends early',
    ],
  },
  'ignores the membership of a snapshot': {
    make: () =>
      new (class extends PutMachine {
        override restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
          const membership: StoredMembership = super.applied().membership;
          return super.restore({ ...meta, membership }, codecId, chunks);
        }
      })(),
    caughtBy: ['D-29 builds a snapshot that can be stored, transferred and restored by another state machine'],
  },
  'applies entries after close': {
    make: () =>
      new (class extends PutMachine {
        override async close(): Promise<void> {}
      })(),
    caughtBy: ['rejects every call after close, and can be closed twice'],
  },
};

/** Copies a snapshot view into a plain object, so that its members can be overridden. */
function plain(view: StateSnapshot): StateSnapshot {
  const { applied, codecId } = view;
  return { applied, codecId, chunks: () => view.chunks(), close: () => view.close() };
}

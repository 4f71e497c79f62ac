/** State machines with one bug each, and the cases that catch it. */

import { MemStateMachine, type MemStateMachineOptions } from '../../../consensus/src/adapters/storage/memory/index.ts';
import { FailedRequest } from '../../../consensus/src/base/ports/apply-function.ts';
import type { Codec } from '../../../consensus/src/base/ports/codec.ts';
import type { AppliedState, Commands, StateSnapshot } from '../../../consensus/src/base/ports/state-machine.ts';
import { msgpackCodec } from '../../../consensus/src/codec/value/msgpack-codec.ts';
import type { SnapshotMeta } from '../../../consensus/src/core/message.ts';

export interface Put {
  readonly key: string;
  readonly value: number;
}

type PutCommands = Commands<Put, number | null>;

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

/** Returns the same commands, with some methods replaced. */
function withMethods(commands: PutCommands, methods: Partial<Pick<PutCommands, 'next' | 'respond'>>): PutCommands {
  return {
    get applied() {
      return commands.applied;
    },
    next: () => commands.next(),
    respond: (response) => commands.respond(response),
    changedRecords: () => commands.changedRecords(),
    reportDifference: (description) => commands.reportDifference(description),
    ...methods,
  };
}

const FORMAT = 'zlayer-mem-state/1';

interface Mutant {
  readonly make: () => PutMachine;
  readonly caughtBy: readonly string[];
}

export const MACHINE_MUTANTS: Readonly<Record<string, Mutant>> = {
  'changes its state for blank and membership entries': {
    make: () =>
      new (class extends PutMachine {
        override async apply(commands: PutCommands): Promise<void> {
          await super.apply(commands);
          this.state.set('index', commands.applied.lastApplied.index);
        }
      })(),
    caughtBy: ['leaves the state unchanged for blank and membership entries'],
  },
  'depends on how entries are batched': {
    make: () =>
      new (class extends PutMachine {
        override async apply(commands: PutCommands): Promise<void> {
          await super.apply(commands);
          this.state.set('batches', (this.state.get('batches') ?? 0) + 1);
        }
      })(),
    caughtBy: ['returns one result per entry, regardless of batching'],
  },
  'leaves a command unanswered': {
    make: () =>
      new (class extends PutMachine {
        override async apply(commands: PutCommands): Promise<void> {
          await super.apply(withMethods(commands, { respond: () => undefined }));
        }
      })(),
    caughtBy: ['returns one result per entry, regardless of batching'],
  },
  'continues after an undecodable request': {
    make: () =>
      new (class extends PutMachine {
        override async apply(commands: PutCommands): Promise<void> {
          const next: PutCommands['next'] = () => {
            try {
              return commands.next();
            } catch {
              return commands.next();
            }
          };
          await super.apply(withMethods(commands, { next }));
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
        override async apply(commands: PutCommands): Promise<void> {
          const respond: PutCommands['respond'] = (response) => {
            if (response instanceof FailedRequest) {
              this.state.set('half', this.state.size);
            }
            commands.respond(
              response instanceof FailedRequest ? new FailedRequest(response.error, { isUndone: true }) : response,
            );
          };
          await super.apply(withMethods(commands, { respond }));
        }
      })(),
    caughtBy: ['leaves the state unchanged when it reports a failed request as undone'],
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
  'never releases a snapshot': {
    make: () =>
      new (class extends PutMachine {
        override async snapshot(applied: AppliedState): Promise<StateSnapshot> {
          const view = await super.snapshot(applied);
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
  return { codecId: view.codecId, chunks: () => view.chunks(), close: () => view.close() };
}

/** A state machine whose state is the list of applied requests, with injectable failures and delays. */
import type { ApplyContext } from '../../src/base/ports/apply-function.ts';
import type {
  AppliedState,
  Command,
  Commands,
  SnapshotFormat,
  StateMachine,
  StateSnapshot,
} from '../../src/base/ports/state-machine.ts';
import type { Entry } from '../../src/core/entry.ts';
import { NO_LOG_ID } from '../../src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../src/core/message.ts';
import { Gate } from './fake-gate.ts';

export type StateMachineCall = 'open' | 'apply' | 'snapshot' | 'chunk' | 'restore' | 'close';

export const LIST_CODEC_ID = 'list/1';

const INITIAL: AppliedState = { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP };

export class FakeStateMachine implements StateMachine<unknown, unknown> {
  readonly gate: Gate<StateMachineCall> = new Gate<StateMachineCall>();
  /** The applied requests. */
  state: string[] = [];
  /** The context of every command that was executed, in order and across restarts. */
  readonly journal: ApplyContext[] = [];
  /** The number of commands in each `apply` call. */
  readonly batches: number[] = [];
  openViews = 0;
  /** Called before each command is executed. It may throw or advance time. */
  onApply: (context: ApplyContext, request: string) => void = () => undefined;
  /** Overrides the responses of an `apply` call. */
  answer: ((results: readonly unknown[]) => readonly unknown[]) | null = null;
  /** The chunk size of snapshots. */
  chunkBytes = 16;
  /** If true, the state survives `close`, like a state on disk. */
  isDurable = false;
  snapshotFormat: SnapshotFormat = {};
  #applied: AppliedState = INITIAL;

  async open(): Promise<AppliedState> {
    await this.gate.enter('open');
    if (!this.isDurable) {
      this.state = [];
      this.#applied = INITIAL;
    }
    return this.#applied;
  }

  applied(): AppliedState {
    return this.#applied;
  }

  /** Overwrites the applied position. */
  setApplied(applied: AppliedState, state: readonly string[] = []): void {
    this.#applied = applied;
    this.state = [...state];
  }

  apply(commands: Commands<unknown, unknown>): void | Promise<void> {
    const held = this.gate.enter('apply');
    const taken: Command<unknown>[] = [];
    for (let command = commands.next(); command !== null; command = commands.next()) {
      taken.push(command);
    }
    this.batches.push(taken.length);
    return held === null ? this.#applyAll(commands, taken) : held.then(() => this.#applyAll(commands, taken));
  }

  /** Changes the state as these entries would, each of which has one bare request. */
  applyEntries(entries: readonly Entry[]): void {
    for (const { logId, timeMs, kind, payload, membership } of entries) {
      const stored = membership === null ? this.#applied.membership : { logId, membership };
      this.#applied = { lastApplied: logId, lastTimeMs: timeMs, membership: stored };
      if (kind === 'normal') {
        this.state.push(decodeText(payload));
      }
    }
  }

  async snapshot(): Promise<StateSnapshot & { readonly applied: AppliedState }> {
    await this.gate.enter('snapshot');
    this.openViews += 1;
    const bytes = encodeText(JSON.stringify(this.state));
    return {
      applied: this.#applied,
      codecId: LIST_CODEC_ID,
      chunks: () => this.#chunks(bytes),
      checksum: () => ({ method: LIST_CODEC_ID, value: decodeText(bytes) }),
      close: async () => {
        this.openViews -= 1;
      },
    };
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.gate.enter('restore');
    if (codecId !== LIST_CODEC_ID) {
      throw new Error(`the snapshot is in format ${codecId}`);
    }
    const parts: Uint8Array[] = [];
    for await (const chunk of chunks) {
      parts.push(chunk);
    }
    this.state = JSON.parse(decodeText(Buffer.concat(parts))) as string[];
    this.#applied = { lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership };
  }

  async close(): Promise<void> {
    await this.gate.enter('close');
  }

  async *#chunks(bytes: Uint8Array): AsyncGenerator<Uint8Array, void> {
    for (let offset = 0; offset < bytes.byteLength; offset += this.chunkBytes) {
      await this.gate.enter('chunk');
      yield bytes.subarray(offset, offset + this.chunkBytes);
    }
  }

  #applyAll(commands: Commands<unknown, unknown>, taken: readonly Command<unknown>[]): void {
    const responses = taken.map(({ request, context }) => {
      this.onApply(context, String(request));
      this.journal.push(context);
      this.state.push(String(request));
      return `done ${request}`;
    });
    this.#applied = commands.applied;
    for (const response of this.answer?.(responses) ?? responses) {
      commands.respond(response);
    }
  }
}

export function encodeText(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

export function decodeText(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes);
}

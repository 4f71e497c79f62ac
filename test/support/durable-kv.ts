/** Durable state machines, which write their state and applied index atomically. */

import { crcOf } from '../../packages/consensus/src/base/crc.ts';
import { SnapshotError } from '../../packages/consensus/src/base/errors.ts';
import { FailedRequest } from '../../packages/consensus/src/base/ports/apply-function.ts';
import type {
  AppliedState,
  Commands,
  InPlaceSnapshot,
  SizedChecksum,
  StateMachine,
  StateRecord,
  StateSnapshot,
} from '../../packages/consensus/src/base/ports/state-machine.ts';
import { hex } from '../../packages/consensus/src/codec/checksummed-bytes.ts';
import { NO_LOG_ID } from '../../packages/consensus/src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../packages/consensus/src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../packages/consensus/src/core/message.ts';
import type { StateDisk } from '../../packages/testing/src/simulated/disk/sim-disk.ts';
import { applyKv, isListKey, type KvRequest, type KvResponse, type KvState, listOf, RECORD_KEY } from './kv.ts';

const CODEC_ID = 'simulator-durable-kv/1';

/** Small, so that a snapshot has several chunks. */
const CHUNK_BYTES = 300;

const NOTHING_APPLIED: AppliedState = Object.freeze({
  lastApplied: NO_LOG_ID,
  lastTimeMs: 0,
  membership: NO_MEMBERSHIP,
});

export class DurableKv implements StateMachine<KvRequest, KvResponse> {
  readonly isDurable = true;
  readonly inPlaceSnapshot?: InPlaceSnapshot;
  readonly #disk: StateDisk<KvState>;
  #state: KvState = new Map();
  #applied: AppliedState = NOTHING_APPLIED;
  #saving: Promise<unknown> = Promise.resolve();

  /** @param isInPlace If true, changes stay in memory until they are flushed, and the state is its own snapshot. */
  constructor(disk: StateDisk<KvState>, isInPlace: boolean = false) {
    this.#disk = disk;
    if (isInPlace) {
      this.inPlaceSnapshot = { flush: () => this.#flush(), sizeBytes: () => JSON.stringify([...this.#state]).length };
    }
  }

  get state(): KvState {
    return this.#state;
  }

  async open(): Promise<AppliedState> {
    this.#state = this.#disk.saved?.state ?? new Map();
    this.#applied = this.#disk.saved?.applied ?? NOTHING_APPLIED;
    return this.#applied;
  }

  *records(): Generator<StateRecord, void> {
    for (const [key, value] of this.#state) {
      if (key.startsWith(RECORD_KEY)) {
        yield [key.slice(RECORD_KEY.length), Uint8Array.from(listOf(value))];
      }
    }
  }

  async apply(commands: Commands<KvRequest, KvResponse>): Promise<void> {
    const state: KvState = new Map(this.#state);
    for (let command = commands.next(); command !== null; command = commands.next()) {
      commands.respond(applyToCopy(state, command.request, command.context));
    }
    for (const [name, bytes] of commands.changedRecords()) {
      if (bytes === null) {
        state.delete(RECORD_KEY + name);
      } else {
        state.set(RECORD_KEY + name, [...bytes]);
      }
    }
    if (this.inPlaceSnapshot === undefined) {
      await this.#replace(state, commands.applied);
    } else {
      [this.#state, this.#applied] = [state, commands.applied];
    }
  }

  async snapshot(): Promise<StateSnapshot> {
    // Sort by key, because the insertion order differs on nodes that restored a snapshot.
    const rows = [...this.#state].sort(([a], [b]) => (a < b ? -1 : 1));
    const bytes = new TextEncoder().encode(JSON.stringify(rows));
    return {
      codecId: CODEC_ID,
      chunks: () => inChunks(bytes),
      close: async () => undefined,
    };
  }

  async checksum(): Promise<SizedChecksum> {
    const rows = [...this.#state].filter(([key]) => !key.startsWith(RECORD_KEY)).sort(([a], [b]) => (a < b ? -1 : 1));
    const bytes = new TextEncoder().encode(JSON.stringify(rows));
    return { method: CODEC_ID, value: hex(crcOf([bytes])), sizeBytes: bytes.byteLength };
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    if (codecId !== CODEC_ID) {
      throw new SnapshotError(`unknown snapshot format '${codecId}'`);
    }
    const decoder = new TextDecoder();
    let text = '';
    for await (const chunk of chunks) {
      text += decoder.decode(chunk, { stream: true });
    }
    const { lastLogId: lastApplied, lastTimeMs, membership } = meta;
    const state: KvState = new Map(JSON.parse(text));
    const replace = (): Promise<void> => this.#replace(state, { lastApplied, lastTimeMs, membership });
    await (this.inPlaceSnapshot === undefined ? replace() : this.#inTurn(replace));
  }

  async close(): Promise<void> {
    // A flush that is still waiting must not save an empty state.
    if (this.inPlaceSnapshot === undefined) {
      this.#state = new Map();
    }
  }

  #flush(): Promise<void> {
    return this.#inTurn(() => this.#disk.save({ state: this.#state, applied: this.#applied }));
  }

  #inTurn(save: () => Promise<void>): Promise<void> {
    const saved = this.#saving.then(save);
    this.#saving = saved;
    return saved;
  }

  /** Readers see the new state only once it is durable. */
  async #replace(state: KvState, applied: AppliedState): Promise<void> {
    await this.#disk.save({ state, applied });
    [this.#state, this.#applied] = [state, applied];
  }
}

/** Copies a list before modifying it, because lists are shared with the previous state. */
function applyToCopy(
  state: KvState,
  request: KvRequest,
  context: Parameters<typeof applyKv>[2],
): KvResponse | FailedRequest {
  const list = isListKey(request.key) ? state.get(request.key) : undefined;
  if (Array.isArray(list)) {
    state.set(request.key, [...list]);
  }
  try {
    return applyKv(state, request, context);
  } catch (error) {
    return new FailedRequest(error, { isUndone: false });
  }
}

async function* inChunks(bytes: Uint8Array): AsyncGenerator<Uint8Array, void> {
  for (let offset = 0; offset < bytes.byteLength; offset += CHUNK_BYTES) {
    yield bytes.subarray(offset, offset + CHUNK_BYTES);
  }
}

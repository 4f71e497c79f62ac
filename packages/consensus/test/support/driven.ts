/** A `StateDriver` for tests, which also exposes the state. */
import { StateDriver } from '../../../testing/src/conformance/state-machine/state-driver.ts';
import type { Codec } from '../../src/base/ports/codec.ts';
import type { StoreIdentity } from '../../src/base/ports/log-store.ts';
import type { AppliedState, StateMachine } from '../../src/base/ports/state-machine.ts';
import type { SnapshotMeta } from '../../src/core/message.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';

export class Driven<Request, Response, View = unknown> extends StateDriver<
  Request,
  Response,
  StateMachine<Request, Response, View>
> {
  constructor(machine: StateMachine<Request, Response, View>, codec: Codec<Request, Response> = msgpackCodec()) {
    super(machine, codec);
  }

  /** The state of a `MemStateMachine`. */
  get state(): View {
    return Reflect.get(this.machine, 'state');
  }

  /** Without an identity, an `LmdbStateMachine` neither records nor checks its owner. */
  override open(identity?: StoreIdentity): Promise<AppliedState> {
    return this.replicated.open(identity as StoreIdentity);
  }

  read<T>(query: (view: View) => T): T {
    return this.machine.read?.(query) as T;
  }

  async verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await this.replicated.verify?.(meta, codecId, chunks);
  }
}

/** The life of a node: how it starts, fails and shuts down. What it consists of is in loops.ts. */
import { StoppedError } from '../errors.ts';
import { CheckedCodec } from './apply/checked-codec.ts';
import { withPatientStores } from './disk/patient-stores.ts';
import { fatalError } from './fatal-error.ts';
import { Loops } from './loops.ts';
import type { RuntimeParts } from './runtime-parts.ts';
import { SessionStateMachine } from './sessions/session-state-machine.ts';
import { closeOpened } from './start/closing.ts';
import { openStores } from './start/open-stores.ts';
import { Meter } from './watch/meter.ts';

export class Runtime extends Loops {
  /**
   * Opens the stores, brings them in line, starts the node. Resolves when all that is known to be committed is applied.
   * @throws CorruptionError, IdentityError, StorageError; everything that was opened is closed again
   */
  static async start(given: RuntimeParts): Promise<Runtime> {
    const codec = new CheckedCodec(given.codec, given.stateMachine, given.config.maxRequestBytes);
    const stateMachine = new SessionStateMachine(given.stateMachine, codec);
    const parts = { ...withPatientStores(given), observer: new Meter(given.observer), codec, stateMachine };
    const { config, network } = parts;
    try {
      const { identity, initial, onLateFailure } = await openStores(parts);
      const runtime = new Runtime(parts, identity, initial);
      onLateFailure((error) => runtime.fail(error));
      await network.open(runtime.inbound, config);
      await runtime.begin();
      return runtime;
    } catch (error) {
      await closeOpened(parts);
      throw error;
    }
  }

  /** @throws FatalError or StoppedError when this node does nothing any more */
  assertRunning(): void {
    if (this.stopped !== null) {
      throw this.stopped;
    }
  }

  /** Something broke that the node can't survive safely: it answers and writes nothing more, and says why. */
  fail(cause: unknown): void {
    if (this.stopped === null) {
      this.end(fatalError(this.parts.nodeId, cause));
    }
  }

  /** Stops taking calls, ends what is under way, and releases everything. Safe to call twice. */
  async shutdown(): Promise<void> {
    if (this.closing === null) {
      this.end(new StoppedError(this.parts.nodeId));
    }
    await this.closing;
  }
}

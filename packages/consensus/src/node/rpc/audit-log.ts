/** Emits the audit events of administrative calls: who requested what, from where, and with what result. */
import { ConsensusError } from '../../base/errors.ts';
import type { Identity } from '../../base/ports/access.ts';
import type { Events } from '../../base/telemetry/events.ts';
import type { NodeId } from '../../core/ids.ts';

interface Action {
  readonly identity: Identity;
  /** The member that forwarded the call, or `null`. */
  readonly via: NodeId | null;
  readonly action: string;
  readonly args: object;
}

/** The arguments in an event are truncated to this many characters. */
const ARGUMENTS_LENGTH_MAX = 200;

export class AuditLog {
  readonly #events: Pick<Events, 'emit'>;

  constructor(events: Pick<Events, 'emit'>) {
    this.#events = events;
  }

  /** Emits `action-requested`, runs the action, and emits `action-completed`. */
  async run<T>({ identity, via, action, args }: Action, work: () => Promise<T>): Promise<T> {
    const caller = `${identity.name} at ${identity.address}${via === null ? '' : ` through node ${via}`}`;
    // A member's metadata belongs to the application, and may contain secrets.
    const call = `${action} ${JSON.stringify({ ...args, metadata: undefined }).slice(0, ARGUMENTS_LENGTH_MAX)}`;
    this.#events.emit({ type: 'action-requested', action, identity, message: `${caller} requested ${call}` });
    let result = 'OK';
    try {
      return await work();
    } catch (error) {
      result = ConsensusError.is(error) ? error.code : 'FAILED';
      throw error;
    } finally {
      const message = `${call}, requested by ${caller}, ended with ${result}`;
      this.#events.emit({ type: 'action-completed', action, identity, result, message });
    }
  }
}

/** Emits the audit events of administrative calls: who requested what, from where, and with what result. */
import { ConsensusError } from '../../base/errors.ts';
import type { Identity } from '../../base/ports/access.ts';
import type { Events } from '../../base/telemetry/events.ts';
import type { NodeId } from '../../core/ids.ts';

export interface Action {
  readonly identity: Identity;
  /** The member that forwarded the call, or `null`. */
  readonly via: NodeId | null;
  readonly action: string;
  readonly args: object;
  /** What the events show in place of `args`. */
  readonly loggedArgs?: object | undefined;
  /** True to keep the events out of the event history, because they may name a group or a row. Default false. */
  readonly isLogOnly?: boolean;
}

/** The arguments in an event are truncated to this many characters. */
const ARGUMENTS_LENGTH_MAX = 200;
/**
 * The maximum length of the arguments in an event with `isLogOnly`. The limit fits the longest key of a group in
 * `zlayer-groups`, even after JSON escaping.
 */
const LOG_ONLY_LENGTH_MAX = 2000;

/** Emits the audit events of administrative calls. */
export class AuditLog {
  readonly #events: Pick<Events, 'emit'>;

  constructor(events: Pick<Events, 'emit'>) {
    this.#events = events;
  }

  /** Emits `action-requested`, runs the action, and emits `action-completed`. */
  async run<T>(audited: Action, work: () => Promise<T>): Promise<T> {
    const { identity, via, action, args, loggedArgs = args, isLogOnly = false } = audited;
    const route = via === null ? '' : ` through node ${via}`;
    const caller = `${identity.name} at ${identity.address}${route}`;
    const lengthMax = isLogOnly ? LOG_ONLY_LENGTH_MAX : ARGUMENTS_LENGTH_MAX;
    const fields = { action, identity, ...(isLogOnly && { isLogOnly }) };
    // Omit a member's metadata: it belongs to the application, and may contain secrets.
    const call = `${action} ${JSON.stringify({ ...loggedArgs, metadata: undefined }).slice(0, lengthMax)}`;
    this.#events.emit({ type: 'action-requested', ...fields, message: `${caller} requested ${call}` });
    let result = 'OK';
    try {
      return await work();
    } catch (error) {
      result = ConsensusError.is(error) ? error.code : 'FAILED';
      throw error;
    } finally {
      const message = `${call}, requested by ${caller}, ended with ${result}`;
      this.#events.emit({ type: 'action-completed', ...fields, result, message });
    }
  }
}

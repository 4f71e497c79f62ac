/** The action behind `zlayer-consensus call`, which calls one command with each of several inputs. */

import type { CallOptions } from '../base/deadline.ts';
import { ConsensusError } from '../base/errors.ts';
import { requestAccess } from '../base/ports/access.ts';
import { toRemoteFailure } from '../codec/rpc/remote-error.ts';
import * as is from '../codec/rpc/schema.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import { fromTaggedJson } from '../data/from-tagged-json.ts';
import { toTaggedJson } from '../data/tagged-json.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { ExtensionAction } from '../node/extension.ts';
import type { CommandCallOptions } from './calls.ts';
import { findKey, storedKeyOf } from './idempotency.ts';
import type { Replica } from './replica.ts';
import { checkKey, type ReadTables } from './tables.ts';

/** A function of `node.commands`. */
export type CommandCaller = (input: unknown, options: CommandCallOptions) => Promise<unknown>;

/** How one call has ended. `error` is the command's rejection, and `failure` an error that the call has thrown. */
type Ending =
  | { readonly ok: true; readonly value: JsonValue }
  | { readonly ok: false; readonly error: JsonValue }
  | { readonly ok: false; readonly failure: { readonly code: string; readonly message: string } };

/** With `isRepeat`, the key was known, and the command has not run again. */
export type CallOutcome = Ending & { readonly isRepeat: boolean };

export interface CallsResponse {
  readonly outcomes: readonly CallOutcome[];
  /** How long all keys of these calls are certain to be kept, unless `maxKeys` drops them. */
  readonly keysKeptMs: number;
  readonly maxKeys: number | null;
  /** The size limit of one input as JSON. */
  readonly inputBytesMax: number;
}

interface Call {
  readonly input: unknown;
  readonly idempotencyKey: string | undefined;
}

/** The calls of one request start in one turn of the event loop. */
const CALLS_MAX = 1000;

/** The room in a request beside its largest input. */
const BATCH_BYTES = 2 ** 20;

/** Bytes in hex, tags and escapes make JSON larger than the encoded request. */
const JSON_GROWTH = 4;

export function callAction(
  node: ConsensusNode<unknown, unknown>,
  replica: Replica,
  commands: ReadonlyMap<string, CommandCaller>,
): ExtensionAction {
  const inputBytesMax = JSON_GROWTH * replica.handle.env.config.maxRequestBytes;
  const action: ExtensionAction = async (args, options, caller): Promise<CallsResponse> => {
    const command = is.validate(is.string, args['command'], 'command');
    const run = commands.get(command);
    if (run === undefined) {
      const names = [...commands.keys()].join(', ');
      throw new RangeError(`there is no command '${command}'; the commands are: ${names}`);
    }
    const calls = callsOf(args['calls']);
    // A hook that denies a caller some commands must do so on this path too.
    await requestAccess(
      caller,
      calls.map((call) => ({ method: 'propose', role: 'write', argument: { command, ...call } })),
    );
    const findKeys = (tables: ReadTables): (number | null)[] => expiriesOf(replica, tables, command, calls);
    const expiries = await node.read(() => replica.store.readTables(findKeys), options);
    const outcomes = await Promise.all(
      calls.map(async (call, index) => ({
        ...(await endingOf(run, call, options)),
        isRepeat: expiries[index] !== null,
      })),
    );
    const { keyRoom, registry } = replica;
    const keysKeptMs = Math.min(keyRoom.keptForMs(), ...expiries.map((ms) => keyRoom.keptForMs(ms ?? undefined)));
    return { outcomes, keysKeptMs, maxKeys: registry.limits.maxKeys ?? null, inputBytesMax };
  };
  return Object.assign(action, { loggedArguments, bodyBytesMax: BATCH_BYTES + inputBytesMax });
}

function callsOf(given: unknown): Call[] {
  const calls = is.validate(is.array(is.record), given, 'calls');
  if (calls.length > CALLS_MAX) {
    throw new RangeError(`a request may have ${CALLS_MAX} calls, not ${calls.length}`);
  }
  return calls.map(({ input, idempotencyKey }) => {
    const key = is.validate(is.optional(is.string), idempotencyKey, 'idempotencyKey');
    if (key !== undefined) {
      checkKey('idempotencyKey', key);
    }
    return { input: fromTaggedJson(input), idempotencyKey: key };
  });
}

/** Leaves out the inputs, which may have passwords. */
function loggedArguments({ command, calls }: Readonly<Record<string, unknown>>): object {
  const all = Array.isArray(calls) ? calls : [];
  return { command, count: all.length, firstKey: Object(all[0])['idempotencyKey'] };
}

/** For each call, returns the time until its key expires, or `null` if the key is new. */
function expiriesOf(replica: Replica, tables: ReadTables, command: string, calls: readonly Call[]): (number | null)[] {
  const nowMs = replica.keyRoom.nowMs(tables);
  return calls.map(({ idempotencyKey }) => {
    const known = idempotencyKey === undefined ? undefined : findKey(tables, storedKeyOf(command, idempotencyKey));
    return known !== undefined && known.expiresMs > nowMs ? known.expiresMs - nowMs : null;
  });
}

async function endingOf(run: CommandCaller, { input, idempotencyKey }: Call, options: CallOptions): Promise<Ending> {
  try {
    const { ok, value, error } = Object(await run(input, { ...options, idempotencyKey }));
    return ok === true ? { ok, value: toTaggedJson(value) } : { ok: false, error: toTaggedJson(error) };
  } catch (error) {
    const lacksOnlyResult = ConsensusError.is(error) && error.code === 'INDETERMINATE' && error.isApplied;
    if (lacksOnlyResult) {
      return { ok: true, value: toTaggedJson(undefined) };
    }
    const { code, message } = toRemoteFailure(error);
    return { ok: false, failure: { code, message } };
  }
}

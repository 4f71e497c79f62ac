/** Connects an application to a running node: its calls, those of clients, and the leader's timers and effects. */

import { CALL_OPTIONS, NO_OPTIONS } from '../../base/deadline.ts';
import { ConsensusError, describeValue, InvalidRequestError } from '../../base/errors.ts';
import { thrownOf } from '../../base/ports/apply-function.ts';
import { checkOptions, type OptionRules } from '../../base/validation.ts';
import type { ResultMapper } from '../../engine/calls/proposals.ts';
import type { ConsensusNode } from '../../node/consensus-node.ts';
import type { ReadOptions } from '../../node/reader.ts';
import type { CommandCallOptions } from './calls.ts';
import { Dispatcher } from './dispatcher.ts';
import { idempotencyOf } from './idempotency.ts';
import { type OperatorApi, operatorApi } from './operator-api.ts';
import type { AnyCommand } from './registry.ts';
import type { Replica } from './replica.ts';
import type { CommandRequest } from './requests.ts';
import { resultOf } from './result.ts';
import { parseThen } from './schema.ts';

type AnyNode = ConsensusNode<unknown, unknown>;

/** A call of a command whose input has not been parsed yet. */
interface Call {
  readonly command: string;
  readonly input: unknown;
  readonly idempotencyKey: unknown;
}

const COMMAND_OPTIONS: OptionRules<CommandCallOptions> = { ...CALL_OPTIONS, idempotencyKey: true };

const asResult: ResultMapper<unknown> = (_logId, response) => resultOf(response);

export function attach(node: AnyNode, replica: Replica): OperatorApi & { commands: object; queries: object } {
  const { runtime, registry, executor, store } = replica;
  const { hooks } = runtime;
  hooks.appStatus = () => replica.status();
  hooks.prepareRequest = (request) => prepareForClient(replica, request);
  hooks.query = (request, options) => {
    const { query, input } = Object(request);
    return runQuery(node, replica, { query, input }, options);
  };
  const dispatcher = new Dispatcher(replica);
  executor.onChange = () => dispatcher.wake();
  runtime.leaderWork.add(dispatcher);
  const commands = [...registry.commands].map(([name, handler]) => [name, callerOf(node, replica, name, handler)]);
  const queries = [...registry.queries.keys()].map((query) => [
    query,
    (input: unknown, options?: ReadOptions) => runQuery(node, replica, { query, input }, options),
  ]);
  return { commands: Object.fromEntries(commands), queries: Object.fromEntries(queries), ...operatorApi(node, store) };
}

/** Avoids allocating a closure or a second promise per call, because their cost would be measurable. */
function callerOf(node: AnyNode, replica: Replica, command: string, handler: AnyCommand): unknown {
  const send = (input: unknown): Promise<unknown> => node.write({ command, input }, NO_OPTIONS, asResult);
  return (input: unknown, options: CommandCallOptions = NO_OPTIONS): unknown => {
    try {
      if (options !== NO_OPTIONS) {
        return callWithOptions(node, replica, handler, { command, input, options });
      }
      replica.admit(command, handler);
      return handler.input === undefined ? send(input) : parseThen(command, handler.input, input, send);
    } catch (error) {
      return Promise.reject(error);
    }
  };
}

function callWithOptions(
  node: AnyNode,
  replica: Replica,
  handler: AnyCommand,
  { command, input, options }: Omit<Call, 'idempotencyKey'> & { readonly options: CommandCallOptions },
): unknown {
  checkOptions('a command', options, COMMAND_OPTIONS);
  const { idempotencyKey, ...limits } = options;
  return prepareThen(replica, handler, { command, input, idempotencyKey }, (request) =>
    node.write(request, limits, asResult),
  );
}

/** Checks a call and passes its request to `next`. It is synchronous unless the schema is asynchronous. */
function prepareThen<T>(
  replica: Replica,
  handler: AnyCommand,
  { command, input: given, idempotencyKey }: Call,
  next: (request: CommandRequest) => T | Promise<T>,
): T | Promise<T> {
  replica.admit(command, handler);
  const idempotency =
    idempotencyKey === undefined ? null : idempotencyOf(replica.registry, command, idempotencyKey, given);
  const build = (input: unknown): T | Promise<T> =>
    next(idempotency === null ? { command, input } : { command, input, idempotency });
  return handler.input === undefined ? build(given) : parseThen(command, handler.input, given, build);
}

/** A client's request may have any shape. Only a public command's name, its input and the key are taken from it. */
async function prepareForClient(replica: Replica, request: unknown): Promise<CommandRequest> {
  const { command, input, idempotencyKey } = Object(request);
  const handler = handlerOf('command', replica.registry.commands, command);
  try {
    return await prepareThen(replica, handler, { command, input, idempotencyKey }, (prepared) => prepared);
  } catch (error) {
    throw ConsensusError.is(error) ? error : new InvalidRequestError(thrownOf(error));
  }
}

async function runQuery(
  node: AnyNode,
  { registry }: Replica,
  { query, input: given }: { readonly query: string; readonly input: unknown },
  options: ReadOptions | undefined,
): Promise<unknown> {
  const handler = handlerOf('query', registry.queries, query);
  const read = (input: unknown): Promise<unknown> => node.read((state) => handler.run(state, input), options);
  return await (handler.input === undefined ? read(given) : parseThen(query, handler.input, given, read));
}

function handlerOf<Handler>(kind: string, handlers: ReadonlyMap<unknown, Handler>, name: unknown): Handler {
  const handler = handlers.get(name);
  if (handler === undefined) {
    const shown = typeof name === 'string' ? `'${name.slice(0, 64).toWellFormed()}'` : describeValue(name);
    throw new InvalidRequestError({ name: 'TypeError', message: `there is no ${kind} ${shown}`, fields: {} });
  }
  return handler;
}

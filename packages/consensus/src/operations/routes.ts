/**
 * The endpoints of `operationsService` for metrics, status and actions. Each requires the role `monitor` or `admin`.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { requireProvedBody } from '../adapters/network/http/proof-server.ts';
import type { CallOptions } from '../base/deadline.ts';
import { ConsensusError, ProtocolError } from '../base/errors.ts';
import { type Caller, includesRole, permissionDenied, type Role } from '../base/ports/access.ts';
import { isError } from '../base/realm.ts';
import { type AdminMethod, isAdminMethod, METHODS } from '../codec/rpc/methods.ts';
import { toRemoteFailure } from '../codec/rpc/remote-error.ts';
import * as is from '../codec/rpc/schema.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { ActionRules } from '../node/extension.ts';
import { clusterStatus } from '../node/service/cluster-status.ts';
import { PROMETHEUS_TYPE, prometheusText } from './prometheus-text.ts';
import { backupRequest, sendBackup } from './send-backup.ts';
import { streamStatus } from './status-stream.ts';

/** One request, with its caller. */
export interface OperationsCall {
  readonly node: ConsensusNode<unknown, unknown>;
  readonly caller: Caller;
  /** Returns true once the caller's credential is no longer valid. */
  readonly isWithdrawn: () => boolean;
  /** Whether a browser may change the cluster. */
  readonly allowActions: boolean;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
}

export interface Route {
  readonly method: 'GET' | 'POST';
  /** The role that the caller needs. */
  readonly role: Role;
  readonly run: (call: OperationsCall) => void | Promise<void>;
}

/** The default size limit of an action's request body. */
const ACTION_BYTES_MAX = 4096;

const JSON_TYPE = 'application/json';

export const ROUTES: ReadonlyMap<string, Route> = new Map<string, Route>([
  ['/metrics', readRoute(({ node, response }) => respond(response, 200, PROMETHEUS_TYPE, prometheusText(node.raft)))],
  [
    '/status',
    readRoute(({ node, response }) => respond(response, 200, JSON_TYPE, JSON.stringify(clusterStatus(node.raft)))),
  ],
  [
    '/watch',
    readRoute(({ node, caller, isWithdrawn, allowActions, response }) =>
      streamStatus(
        node.raft,
        {
          mayAct: allowActions && includesRole(caller.identity.role, 'admin'),
          role: caller.isAnonymous ? null : caller.identity.role,
          isWithdrawn,
        },
        response,
      ),
    ),
  ],
  ...Object.keys(METHODS)
    .filter(isAdminMethod)
    .map((name): [string, Route] => [`/actions/${name}`, actionRoute(name, (...call) => callMethod(name, ...call))]),
  ['/actions/backup', actionRoute('backup', backUp)],
]);

/** Runs an action with the fields of the request's body, and returns the body of the response. */
type Act = (call: OperationsCall, fields: Record<string, unknown>, options: CallOptions) => Promise<object>;

function actionRoute(name: string, act: Act, rules: ActionRules = {}): Route {
  return { method: 'POST', role: 'admin', run: (call) => serveAction(name, act, rules, call) };
}

async function callMethod<Name extends AdminMethod>(
  method: Name,
  ...[{ node, caller }, fields, options]: Parameters<Act>
): Promise<object> {
  const request = is.validate(METHODS[method].request, fields);
  const result = await node.raft.runtime.server.handleAction(caller, method, request, options);
  const body = method === 'replaceState' || method === 'drain' ? result : {};
  const isHost = node.raft.runtime.extensions.current.groups.host !== undefined;
  const coversGroups = method === 'drain' || method === 'acceptLogLoss';
  return isHost && !coversGroups ? { ...body, isCatalogue: true } : body;
}

async function backUp(...[call, fields, options]: Parameters<Act>): Promise<object> {
  const args = is.validate(backupRequest, fields);
  const { server } = call.node.raft.runtime;
  await server.runAction(call.caller, { action: 'backup', args }, () => sendBackup(call, args, options));
  return {};
}

function readRoute(run: Route['run']): Route {
  return { method: 'GET', role: 'monitor', run };
}

/**
 * Returns the route for a path below the prefix. The routes that extensions add exist only once the node has started.
 */
export function routeAt(path: string, node: OperationsCall['node'] | null): Route | undefined {
  const builtIn = ROUTES.get(path);
  if (builtIn !== undefined || node === null) {
    return builtIn;
  }
  const { groups, actions } = node.raft.runtime.extensions.current;
  const read = groups.endpoints?.get(path.slice(1));
  if (read !== undefined) {
    return readRoute(async ({ caller, response }) =>
      respond(response, 200, JSON_TYPE, JSON.stringify(await read(caller))),
    );
  }
  const name = /^\/actions\/(.*)/.exec(path)?.[1] ?? '';
  const action = actions?.get(name);
  if (action === undefined) {
    return undefined;
  }
  // On a host of groups, the arguments of the added actions contain a group's name. Record those actions only in the
  // node's log output, and not in the event history that the dashboard shows.
  const isLogOnly = groups.host !== undefined || action.loggedArguments !== undefined;
  const act: Act = ({ caller }, args, options) => {
    const audited = { action: name, args, loggedArgs: action.loggedArguments?.(args), isLogOnly };
    return node.raft.runtime.server.runAction(caller, audited, () => action(args, options, caller));
  };
  return actionRoute(name, act, action);
}

/**
 * Runs an action and sends its response. A failure includes the error's details, such as the leader's address, because
 * the caller is an administrator.
 */
async function serveAction(name: string, act: Act, rules: ActionRules, call: OperationsCall): Promise<void> {
  const { caller, allowActions, request, response } = call;
  const { isReadOnly = false, bodyBytesMax = ACTION_BYTES_MAX } = rules;
  // Only browsers send an Origin header.
  if (request.headers.origin !== undefined && !allowActions && !isReadOnly) {
    const message = 'browsers have read-only access: start the nodes with allowActions, or use the command line';
    throw permissionDenied(caller.identity, name, message);
  }
  try {
    respond(response, 200, JSON_TYPE, JSON.stringify(await runWithBody(act, call, bodyBytesMax)));
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'PERMISSION_DENIED') {
      throw error;
    }
    respond(response, statusOfFailure(error), JSON_TYPE, JSON.stringify({ error: toRemoteFailure(error) }));
  }
}

function statusOfFailure(error: unknown): number {
  const isBadRequest = error instanceof ProtocolError || isError(error, TypeError) || isError(error, RangeError);
  if (isBadRequest) {
    return 400;
  }
  return ConsensusError.is(error) ? 409 : 500;
}

/** The JSON body holds the action's request and an optional `timeoutMs`. A disconnect aborts the call. */
async function runWithBody(act: Act, call: OperationsCall, bytesMax: number): Promise<object> {
  const from = call.request;
  const { timeoutMs, ...fields } = await readJsonObject(from, bytesMax);
  const disconnected = new AbortController();
  const options = {
    timeoutMs: is.validate(is.optional(is.number), timeoutMs, 'timeoutMs'),
    signal: disconnected.signal,
  };
  const abort = (): void => disconnected.abort();
  from.socket.once('close', abort);
  try {
    return await act(call, fields, options);
  } finally {
    from.socket.off('close', abort);
  }
}

async function readJsonObject(from: IncomingMessage, bytesMax: number): Promise<Record<string, unknown>> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of from as AsyncIterable<Buffer>) {
    bytes += chunk.byteLength;
    if (bytes > bytesMax) {
      throw new ProtocolError(`the request body exceeds ${bytesMax} bytes`);
    }
    chunks.push(chunk);
  }
  const body = Buffer.concat(chunks);
  requireProvedBody(from, body);
  let value: unknown;
  try {
    value = JSON.parse(body.toString() || '{}');
  } catch {
    throw new ProtocolError('the request body is not valid JSON');
  }
  return is.validate(is.record, value);
}

export function respond(response: ServerResponse, status: number, type: string, body: string): void {
  if (response.headersSent) {
    response.end();
    return;
  }
  response.writeHead(status, { 'content-type': type, 'cache-control': 'no-store' }).end(body);
}

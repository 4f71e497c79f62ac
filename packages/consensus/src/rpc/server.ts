/** Dispatches the remote calls that a node receives: access check, validation, routing to the leader, handler. */

import type { CallOptions } from '../base/deadline.ts';
import {
  type ConsensusError,
  IndeterminateError,
  NotLeaderError,
  PeerRefusedError,
  ProtocolError,
} from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Group } from '../engine/group.ts';
import type { LeaderHint } from '../engine/rejection-error.ts';
import { isClientId, type PeerRequest, type PeerResponse } from '../ports/network.ts';
import type { Events } from '../telemetry/events.ts';
import type { Forwarder } from './forwarder.ts';
import {
  type AdminMethod,
  type AdminOptions,
  decodeReply,
  decodeRequest,
  encodeReply,
  isAdminMethod,
  isMethodName,
  METHODS,
  type MethodName,
  type PeerMethod,
  type RequestOf,
  type ResponseOf,
} from './methods.ts';

/** The caller and the limits of a call. */
export interface CallContext {
  readonly from: NodeId;
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
}

/** A handler for each of the methods `Names`. The caller receives what a handler returns or throws. */
export type Handlers<Names extends MethodName, Context = CallContext> = {
  readonly [Name in Names]: (
    request: RequestOf<Name>,
    context: Context,
  ) => ResponseOf<Name> | Promise<ResponseOf<Name>>;
};

/** The methods that a `Raft` serves even without a `ConsensusNode`. Members use `propose` to forward single writes. */
export type EngineMethod = PeerMethod | 'propose';

/** The methods that a `ConsensusNode` adds. */
export interface Service {
  readonly handlers: Handlers<Exclude<MethodName, EngineMethod>>;
  /** Throws if the node is shutting down or belongs to no cluster. */
  assertAvailable(): void;
  /** Runs an `admin` method for a local caller, on the leader if necessary. */
  admin<Name extends AdminMethod>(method: Name, args: RequestOf<Name>, options: AdminOptions): Promise<void>;
}

export interface RpcServerDeps {
  readonly group: Group;
  readonly events: Pick<Events, 'emit'>;
  readonly forwarder: Forwarder;
  readonly leaderHint: () => LeaderHint;
  readonly handlers: Handlers<EngineMethod>;
}

/** The arguments in an `action-requested` event are truncated to this many characters. */
const EVENT_ARGUMENTS_MAX = 200;

export class RpcServer {
  readonly #deps: RpcServerDeps;
  #service: Service | null = null;
  #handlers: Partial<Handlers<MethodName>>;

  constructor(deps: RpcServerDeps) {
    this.#deps = deps;
    this.#handlers = deps.handlers;
  }

  /** Starts serving clients. */
  serve(service: Service): void {
    this.#service = service;
    this.#handlers = { ...this.#deps.handlers, ...service.handlers };
  }

  /** Handles a call from the network. See `InboundHandler.request`. */
  async handle(from: NodeId, { method, body, timeoutMs }: PeerRequest, signal: AbortSignal): Promise<Uint8Array> {
    const { group, leaderHint } = this.#deps;
    if (!isMethodName(method)) {
      throw new ProtocolError(`unknown method "${method.slice(0, 100)}"; the caller may run a newer release`);
    }
    this.#checkAccess(from, method);
    const context = { from, signal, timeoutMs: Math.max(1, timeoutMs) };
    const result = await this.#route(method, decodeRequest(method, body), context);
    const leader = group.core.isLeader ? null : (leaderHint().leaderNode?.addr ?? null);
    return encodeReply(method, { result, leader });
  }

  /** Handles an `admin` call that arrived over HTTP, like a call of the node's own method. */
  async handleAction<Name extends AdminMethod>(
    remoteAddress: string,
    method: Name,
    request: RequestOf<Name>,
    options: CallOptions,
  ): Promise<void> {
    const service = this.#requireService();
    this.#emitAction(remoteAddress, method, request);
    await service.admin(method, request, options);
  }

  #checkAccess(from: NodeId, method: MethodName): void {
    if (isClientId(from)) {
      if (METHODS[method].access === 'peer') {
        throw new ProtocolError(`a client may not call ${method}`);
      }
      // A new node learns the membership from its first snapshot, so it cannot check the sender of that.
    } else if (method !== 'snapshot' && !this.#deps.group.status.membership.membership.nodes.has(from)) {
      throw new PeerRefusedError('node', `node ${from} is not a member of this cluster; send the call to a member`);
    }
  }

  #route<Name extends MethodName>(
    method: Name,
    request: RequestOf<Name>,
    context: CallContext,
  ): ResponseOf<Name> | Promise<ResponseOf<Name>> {
    const { group, forwarder, leaderHint, handlers } = this.#deps;
    const { leaderOnly, access } = METHODS[method];
    const isClient = isClientId(context.from);
    if (!isClient && (leaderOnly || access !== 'peer')) {
      // The member has a caller waiting, so the leader must stop deferring its appends.
      group.post({ type: 'peer-waits', peer: context.from });
    }
    if (isClient || !(method in handlers)) {
      this.#requireService().assertAvailable();
    }
    if (!leaderOnly) {
      return this.#run(method, request, context);
    }
    if (isClient) {
      const isLeader = group.core.isLeader;
      return forwarder.untilIsolated(
        isLeader ? this.#run(method, request, context) : forwarder.relay(method, request, context),
      );
    }
    // Calls from members are never relayed, so they cannot circle between nodes that disagree about the leader.
    if (!group.core.isLeader) {
      const { nodeId, leaderId, leaderNode } = leaderHint();
      throw new NotLeaderError(nodeId, leaderId, leaderNode);
    }
    return this.#run(method, request, context);
  }

  #run<Name extends MethodName>(
    method: Name,
    request: RequestOf<Name>,
    context: CallContext,
  ): ResponseOf<Name> | Promise<ResponseOf<Name>> {
    // Safe: `#route` has checked that the service is present if the method needs it.
    const handler = (this.#handlers as Handlers<MethodName>)[method];
    if (!isAdminMethod(method)) {
      return handler(request, context);
    }
    this.#emitAction(isClientId(context.from) ? 'a client' : `node ${context.from}`, method, request);
    return Promise.resolve(handler(request, context)).catch((error: unknown) => {
      // Invalid arguments must not look like a failure of this node, which would leave the outcome unknown.
      throw error instanceof TypeError || error instanceof RangeError ? new ProtocolError(error.message, error) : error;
    });
  }

  #emitAction(caller: string, action: AdminMethod, request: unknown): void {
    const message = `${caller} requested ${action} ${JSON.stringify(request).slice(0, EVENT_ARGUMENTS_MAX)}`;
    this.#deps.events.emit({ type: 'action-requested', action, message });
  }

  #requireService(): Service {
    if (this.#service === null) {
      throw new ProtocolError('this node runs a Raft without a ConsensusNode and serves no clients; use another node');
    }
    return this.#service;
  }
}

/** See `InboundHandler.undeliverable`. */
export function undeliverableError(method: string, response: PeerResponse, cause: ConsensusError): ConsensusError {
  if (isMethodName(method) && METHODS[method].idempotent) {
    return cause;
  }
  if (method === 'propose' && response.type === 'ok') {
    const { logId } = decodeReply(method, response.body).result;
    return new IndeterminateError(cause.message, { logId, isApplied: true });
  }
  return new IndeterminateError(cause.message);
}

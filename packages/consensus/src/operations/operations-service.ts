/** The HTTP endpoints for operators and monitoring: probes, metrics, status, actions and the dashboard. */

import type { IncomingMessage, ServerResponse } from 'node:http';
import {
  ACCESS_OPTIONS,
  type AccessOptions,
  authenticateCaller,
  isWithdrawn,
  type ListenerAccess,
  proofCheckerFor,
  resolveAccess,
} from '../adapters/network/http/callers.ts';
import { proofHeaders, sendChallenge } from '../adapters/network/http/proof-server.ts';
import type { RaftService } from '../adapters/network/http/raft-service.ts';
import { HttpRejection, toRejection } from '../adapters/network/http/rejection.ts';
import { ServiceCounters } from '../adapters/network/http/server-stream.ts';
import { waitForDescriptors } from '../adapters/system/system-file-system.ts';
import { ProtocolError } from '../base/errors.ts';
import { type Caller, checkRole, limitRole, requestAccess } from '../base/ports/access.ts';
import { BOOLEAN, checkOptions, type OptionRules, STRING } from '../base/validation.ts';
import { type ClusterNode, localNode } from '../node/cluster-node.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { type OperationsCall, type Route, respond, routeAt } from './routes.ts';

/** Options of `operationsService`. A caller that is admitted without a credential has the role `monitor`. */
export interface OperationsOptions extends AccessOptions {
  /** The path prefix of `/metrics` and the other endpoints, from the root of the server. Default `/raft`. */
  readonly prefix?: string | undefined;
  /** Whether to serve `/livez` and `/readyz`. Default true; set it to false if the server has its own probes. */
  readonly probes?: boolean | undefined;
  /** Whether to serve nothing but the probes and `/metrics`, whatever the caller's role. Default false. */
  readonly metricsOnly?: boolean | undefined;
  /**
   * Whether a browser with the role `admin` may change the cluster through the dashboard. Default false: the dashboard
   * is read-only, and changes need the command line.
   */
  readonly allowActions?: boolean | undefined;
  /**
   * Whether a caller on loopback needs no credential, if neither `authToken` nor `credentials` is set. Default false,
   * because a proxy on this machine makes every caller appear local. The probes never need a credential.
   */
  readonly allowUnauthenticatedLoopback?: boolean | undefined;
}

const OPTIONS: OptionRules<OperationsOptions> = {
  prefix: STRING,
  probes: BOOLEAN,
  metricsOnly: BOOLEAN,
  allowActions: BOOLEAN,
  allowUnauthenticatedLoopback: BOOLEAN,
  ...ACCESS_OPTIONS,
};

/** A request handler for `node:http`. */
export interface OperationsService {
  /** With `next` (Express, Connect) requests that are not for this service are passed on; without it they get a 404. */
  (request: IncomingMessage, response: ServerResponse, next?: (error?: unknown) => void): void;
  /** Whether a request is for this service, by its path. */
  handles(request: IncomingMessage): boolean;
}

/** The node, or a function that returns the node. The function returns `null` while the node is starting. */
export type OperationsTarget = ClusterNode | (() => ClusterNode | null);

/**
 * The dashboard's path below the prefix. The page contains no data, so it is served without a token. The page then asks
 * the user for a token.
 */
export const PAGE = '/ui';

export const PROBES: readonly string[] = ['/livez', '/readyz'];

/**
 * Returns a request handler for the monitoring and administration endpoints:
 *
 * | path | response |
 * |---|---|
 * | `/livez` | 200 unless the process should be restarted |
 * | `/readyz` | 200 when the node should get requests |
 * | `/raft/ui` | the dashboard, for a browser |
 * | `/raft/metrics` | the metrics, for Prometheus |
 * | `/raft/status`, `/raft/watch` | the cluster's status, once or every second |
 * | `/raft/actions/...` | changes the cluster, for the command line |
 *
 * A package that runs on the node may add further endpoints below the prefix.
 *
 * The probes need no credential. Their response includes the reasons only for callers with the role `monitor`. All
 * other endpoints refuse a caller without a credential even on loopback, unless `allowUnauthenticatedLoopback` is set.
 *
 * ```ts
 * const operations = operationsService(node, { authToken });
 * createServer((request, response) => operations(request, response, () => raft(request, response)));
 * ```
 *
 * @throws ConfigError or TypeError if an option is invalid
 */
export function operationsService(target: OperationsTarget, options: OperationsOptions = {}): OperationsService {
  checkOptions('operationsService', options, OPTIONS);
  const { prefix = '/raft', probes = true, metricsOnly = false, allowActions = false } = options;
  const access = resolveAccess(options, () => {
    const env = nodeOf()?.raft.runtime.env;
    return env === undefined ? null : { clusterName: env.config.clusterName, logger: env.logger };
  });
  const { allowUnauthenticatedLoopback = false } = options;
  const config = { ...access, allowActions, allowUnauthenticatedLoopback, service: 'operationsService' as const };
  const proofs = proofCheckerFor(config);
  const counters = new WeakMap<object, ServiceCounters>();
  const nodeOf = nodeGetterOf(target);
  const pathOf = (request: IncomingMessage): string => {
    // Express strips the mount path from `url`.
    const { originalUrl = request.url ?? '' } = request as { readonly originalUrl?: string };
    return originalUrl.split('?', 1)[0] ?? '';
  };
  const routeOf = (path: string): Route | undefined => {
    const isServed = metricsOnly ? path === `${prefix}/metrics` : path.startsWith(`${prefix}/`);
    return isServed ? routeAt(path.slice(prefix.length), nodeOf()) : undefined;
  };
  const isPage = (path: string): boolean => !metricsOnly && [prefix + PAGE, `${prefix}${PAGE}/`].includes(path);
  const handles = (request: IncomingMessage): boolean => {
    const path = pathOf(request);
    const isProbe = probes && PROBES.includes(path);
    return isProbe || isPage(path) || routeOf(path) !== undefined;
  };
  const handle = (request: IncomingMessage, response: ServerResponse, next?: () => void): void => {
    if (next !== undefined && !handles(request)) {
      next();
      return;
    }
    const path = pathOf(request);
    // Close the connection after the response. With keep-alive, an unauthenticated caller could hold the connection
    // open. And if the server limits how long unauthenticated connections last, that limit could interrupt a later
    // request.
    response.shouldKeepAlive = false;
    if (isPage(path)) {
      servePage(path, response).catch((error: unknown) => respondWithError(response, error));
      return;
    }
    const challenge = proofs.check(request, path.slice(prefix.length));
    if (challenge !== null) {
      sendChallenge(response, challenge);
      return;
    }
    const node = nodeOf();
    serve({ path, route: routeOf(path), node, request, response, config }).catch((error: unknown) => {
      if (node !== null && ['unauthenticated', 'forbidden'].includes(toRejection(error).kind)) {
        const own = counters.getOrInsertComputed(node, () => new ServiceCounters(node.raft.runtime.env));
        own.onRejected(error, request);
      }
      respondWithError(response, error);
    });
  };
  return Object.assign(handle, { handles });
}

/** Combines the operations endpoints and the peer endpoints into one handler. */
export function mountedWith(operations: OperationsService, peers: RaftService): RaftService {
  const handle = (request: IncomingMessage, response: ServerResponse, next?: (error?: unknown) => void): void =>
    operations(request, response, () => peers(request, response, next));
  const handles = (request: IncomingMessage): boolean => operations.handles(request) || peers.handles(request);
  return Object.assign(handle, { ...peers, handles });
}

interface Served extends Pick<OperationsCall, 'request' | 'response'> {
  readonly path: string;
  readonly route: Route | undefined;
  readonly node: ConsensusNode<unknown, unknown> | null;
  readonly config: ListenerAccess & Pick<OperationsCall, 'allowActions'>;
}

async function serve({ path, route, node, request, response, config }: Served): Promise<void> {
  for (const [name, value] of Object.entries(proofHeaders(request, null))) {
    response.setHeader(name, value);
  }
  if (PROBES.includes(path)) {
    serveProbe(path, node, await mayMonitor({ request, config }), response);
    return;
  }
  if (route === undefined) {
    throw new HttpRejection('no-such-endpoint', new ProtocolError(`there is nothing at ${path}`));
  }
  const caller = callerOf({ request, config });
  const call = { method: path.slice(path.lastIndexOf('/') + 1), role: route.role };
  if (route.method === 'POST') {
    // Check only the role here. The `authorize` hook is called later, once the action's arguments have been read.
    checkRole(caller, call);
  } else {
    await requestAccess(caller, [call]);
  }
  if (request.method !== route.method) {
    const error = new ProtocolError(`only ${route.method} is possible here, not ${request.method}`);
    throw new HttpRejection('no-such-endpoint', error, 405, { allow: route.method });
  }
  if (node === null) {
    throw new HttpRejection('not-ready', new Error('the node is starting: retry later'));
  }
  const { allowActions } = config;
  await route.run({
    node,
    caller,
    isWithdrawn: () => isWithdrawn(request, config, caller),
    allowActions,
    request,
    response,
  });
}

/** @throws the errors of `authenticateCaller` */
function callerOf({ request, config }: Pick<Served, 'request' | 'config'>): Caller {
  const caller = authenticateCaller(request, config);
  return caller.isAnonymous ? limitRole(caller, 'monitor') : caller;
}

/**
 * True if the caller may see the health reasons. A failed authentication is no error, because probes need no
 * credential.
 */
async function mayMonitor(served: Pick<Served, 'request' | 'config'>): Promise<boolean> {
  try {
    await requestAccess(callerOf(served), [{ method: 'health', role: 'monitor' }]);
    return true;
  } catch {
    return false;
  }
}

async function servePage(path: string, response: ServerResponse): Promise<void> {
  if (path.endsWith('/')) {
    // The location is relative, because a proxy may serve the page under another prefix.
    response.writeHead(307, { location: `..${PAGE}` }).end();
    return;
  }
  await waitForDescriptors();
  const { DASHBOARD_PAGE } = await import('./generated/dashboard-page.ts');
  // Prevents clickjacking.
  response.setHeader('content-security-policy', "frame-ancestors 'none'");
  response.setHeader('referrer-policy', 'no-referrer');
  respond(response, 200, 'text/html; charset=utf-8', DASHBOARD_PAGE);
}

/** Every caller receives the status code; only monitors receive the reasons. */
function serveProbe(
  path: string,
  node: ConsensusNode<unknown, unknown> | null,
  isMonitor: boolean,
  response: ServerResponse,
): void {
  // A node that is still starting passes the liveness probe, because restarting it would only repeat the startup.
  const health = node?.health() ?? { ready: false, reasons: [] };
  const isLive = !health.reasons.some(({ code }) => code === 'FATAL');
  const isGood = path === '/livez' ? isLive : health.ready;
  const reasons = isMonitor ? { isStarting: node === null, reasons: health.reasons } : {};
  respond(response, isGood ? 200 : 503, 'application/json', JSON.stringify({ ok: isGood, ...reasons }));
}

function respondWithError(response: ServerResponse, error: unknown): void {
  const rejection = toRejection(error);
  const { message } = rejection.error;
  for (const [name, value] of Object.entries(rejection.headers)) {
    response.setHeader(name, value);
  }
  if (rejection.status === 401) {
    response.setHeader('www-authenticate', 'Bearer');
  }
  respond(response, rejection.status, 'application/json', JSON.stringify({ error: { message } }));
}

function nodeGetterOf(target: OperationsTarget): () => ConsensusNode<unknown, unknown> | null {
  if (typeof target !== 'function') {
    const node = localNode('operationsService', target);
    return () => node;
  }
  return () => {
    const node = target();
    return node && localNode('operationsService', node);
  };
}

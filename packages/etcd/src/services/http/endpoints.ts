/** etcd's HTTP endpoints: health probes, `/version`, `/metrics` and the JSON gateway. */

import { type HttpListener, type HttpRequest, type HttpResponse, setHead } from '../../grpc/exchange.ts';
import type { GrpcServer } from '../../grpc/grpc-server.ts';
import { statusOf } from '../../grpc/status.ts';
import type { Member } from '../../member/member.ts';
import { API_VERSION } from '../../wire/version.ts';
import { findRoute, grpcPathOf, handleJson } from './json-gateway.ts';
import { metricsText } from './metrics.ts';
import { health, isProbe, probe } from './probes.ts';

/** Returns the HTTP request listener. The JSON gateway exposes the methods of `server`, and the metrics cover `api`. */
export function httpEndpoints(member: Member, server: GrpcServer, api: GrpcServer): HttpListener {
  return (request, response) => {
    const [path = '', query = ''] = (request.url ?? '/').split('?');
    const route = findRoute(server, path);
    if (route === undefined) {
      serveEndpoint(member, api, { path, query }, response).catch((error: unknown) =>
        sendJson(response, 503, { error: statusOf(error).details }),
      );
    } else if (request.method === 'POST') {
      server.shortCalls.add(route.description, response);
      void handleJson(route, request, response);
    } else {
      sendJson(response, 405, { error: `${path} requires a POST with a JSON body` });
    }
  };
}

/**
 * Serves HTTP requests while the member is loading its data or waiting for its peers. `/livez` succeeds, because a
 * restart would not help.
 *
 * An API call gets no response, as with etcd, so that its client tries another member. After an error response, the
 * PostgreSQL failover manager Patroni would give up or keep calling this member, and then demote its primary.
 */
export function serveWhileStarting(request: HttpRequest, response: HttpResponse): void {
  const [path = ''] = (request.url ?? '/').split('?');
  const reason = 'the member is starting';
  if (path === '/livez') {
    setHead(response, 200, 'text/plain');
    response.end('ok\n');
  } else if (grpcPathOf(path) !== undefined) {
    response.destroy();
  } else {
    sendJson(response, 503, path === '/health' ? { health: 'false', reason } : { error: reason });
  }
}

async function serveEndpoint(
  member: Member,
  api: GrpcServer,
  { path, query }: Readonly<Record<'path' | 'query', string>>,
  response: HttpResponse,
): Promise<void> {
  if (path === '/version') {
    sendJson(response, 200, { etcdserver: API_VERSION, etcdcluster: API_VERSION });
  } else if (path === '/health') {
    const body = await health(member, new URLSearchParams(query));
    sendJson(response, body.health === 'true' ? 200 : 503, body);
  } else if (isProbe(path)) {
    const { isOk, text } = await probe(member, path, new URLSearchParams(query));
    setHead(response, isOk ? 200 : 503, 'text/plain');
    response.end(text);
  } else if (path === '/metrics') {
    const text = await metricsText(member, api.methods);
    setHead(response, 200, 'text/plain; version=0.0.4');
    response.end(text);
  } else {
    const endpoints = '/health, /livez, /readyz, /version, /metrics, and /v3/* on client URLs';
    sendJson(response, 404, { error: `${path} not found; the endpoints are ${endpoints}` });
  }
}

function sendJson(response: HttpResponse, code: number, body: object): void {
  setHead(response, code, 'application/json');
  response.end(`${JSON.stringify(body)}\n`);
}

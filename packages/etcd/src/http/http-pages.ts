/** What etcd answers to those who speak HTTP/1.1: probes, `/version`, `/metrics`, and its API as JSON. */
import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import type { Member } from '../member/member.ts';
import type { GrpcServer } from '../rpc/grpc-server.ts';
import { statusOf } from '../rpc/status.ts';
import { API_VERSION } from '../version.ts';
import { answerJson, findRoute } from './json-gateway.ts';
import { metricsText } from './metrics.ts';

/** For probes: it takes a quorum, unless `?serializable=true` asks for this member alone. */
async function health(member: Member, isSerializable: boolean): Promise<{ health: string; reason: string }> {
  if (!isSerializable && member.metrics().currentLeader === null) {
    return { health: 'false', reason: 'RAFT NO LEADER' };
  }
  try {
    await member.read(isSerializable ? 'stale' : 'linearizable', () => null);
    // A read can succeed on a member that must get no traffic, such as one whose state has diverged.
    const { ready, reasons } = member.node.health();
    if (!isSerializable && !ready) {
      return { health: 'false', reason: `NOT READY:${reasons.map(({ code }) => code).join()}` };
    }
    return { health: 'true', reason: '' };
  } catch (error) {
    return { health: 'false', reason: `RANGE ERROR:${error instanceof Error ? error.message : String(error)}` };
  }
}

/** Browsers let any page send requests to this machine, and say whose it is. Others say nothing. */
function isOfOtherSite({ headers: { origin, host } }: IncomingMessage): boolean {
  return origin !== undefined && !(URL.canParse(origin) && new URL(origin).host === host);
}

/** The API is what `server` has of it. */
export function httpPages(member: Member, server: GrpcServer): RequestListener {
  return (request, response) => {
    const [path = '', query = ''] = (request.url ?? '/').split('?');
    const route = findRoute(server, path);
    if (route === undefined) {
      showPage(member, { path, query }, response).catch((error: unknown) =>
        answer(response, 503, { error: statusOf(error).details }),
      );
    } else if (isOfOtherSite(request)) {
      answer(response, 403, { error: 'pages of other sites may not use this member' });
    } else if (request.method === 'POST') {
      server.shortCalls.add(route.description, response);
      void answerJson(route, request, response);
    } else {
      answer(response, 405, { error: `${path} takes a POST with JSON` });
    }
  };
}

async function showPage(
  member: Member,
  { path, query }: Readonly<Record<'path' | 'query', string>>,
  response: ServerResponse,
): Promise<void> {
  if (path === '/version') {
    answer(response, 200, { etcdserver: API_VERSION, etcdcluster: API_VERSION });
  } else if (path === '/health') {
    const body = await health(member, new URLSearchParams(query).get('serializable') === 'true');
    answer(response, body.health === 'true' ? 200 : 503, body);
  } else if (path === '/livez' || path === '/readyz') {
    const { reason } = await health(member, path === '/livez');
    response.writeHead(reason === '' ? 200 : 503, { 'content-type': 'text/plain' }).end(`${reason || 'ok'}\n`);
  } else if (path === '/metrics') {
    const text = await metricsText(member);
    response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4' }).end(text);
  } else {
    const pages = '/health, /livez, /readyz, /version, /metrics, and at the URLs for clients the API below /v3';
    answer(response, 404, { error: `there is no ${path} here, only ${pages}` });
  }
}

function answer(response: ServerResponse, code: number, body: object): void {
  response.writeHead(code, { 'content-type': 'application/json' }).end(`${JSON.stringify(body)}\n`);
}

/** etcd's HTTP endpoints: health probes, `/version`, `/metrics` and the JSON gateway. */
import { fileBytesIn, type Member } from '../member/member.ts';
import type { GrpcServer } from '../rpc/grpc-server.ts';
import { statusOf } from '../rpc/status.ts';
import { API_VERSION } from '../version.ts';
import { type HttpListener, type HttpRequest, type HttpResponse, setHead } from './exchange.ts';
import { findRoute, handleJson } from './json-gateway.ts';
import { health, isProbe, probe } from './probes.ts';

/** Returns the HTTP request listener. The JSON gateway exposes the methods that are registered with `server`. */
export function httpEndpoints(member: Member, server: GrpcServer): HttpListener {
  return (request, response) => {
    const [path = '', query = ''] = (request.url ?? '/').split('?');
    const route = findRoute(server, path);
    if (route === undefined) {
      serveEndpoint(member, { path, query }, response).catch((error: unknown) =>
        sendJson(response, 503, { error: statusOf(error).details }),
      );
    } else if (isCrossOrigin(request)) {
      sendJson(response, 403, { error: 'cross-origin requests are not allowed' });
    } else if (request.method === 'POST') {
      server.shortCalls.add(route.description, response);
      void handleJson(route, request, response);
    } else {
      sendJson(response, 405, { error: `${path} requires a POST with a JSON body` });
    }
  };
}

async function serveEndpoint(
  member: Member,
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
    const text = await metricsText(member);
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

/**
 * Detects cross-origin requests. Any web page can make a browser send requests to localhost; browsers then set
 * `Origin`.
 */
function isCrossOrigin({ headers: { origin, host } }: HttpRequest): boolean {
  return origin !== undefined && !(URL.canParse(origin) && new URL(origin).host === host);
}

interface Metric {
  readonly name: string;
  readonly type: 'gauge' | 'counter';
  readonly help: string;
  readonly value: number;
}

/** Returns Prometheus metrics under etcd's names, limited to those that common dashboards and alerts use. */
async function metricsText(member: Member): Promise<string> {
  const metrics = member.metrics();
  const { newest, oldest } = member.state.revisions;
  const { user, system } = process.cpuUsage();
  const gauge = (name: string, value: number, help: string): Metric => ({ name, type: 'gauge', help, value });
  const counter = (name: string, value: number, help: string): Metric => ({ name, type: 'counter', help, value });
  const all = [
    gauge('etcd_server_has_leader', metrics.currentLeader === null ? 0 : 1, 'Whether a leader exists.'),
    gauge('etcd_server_is_leader', metrics.state === 'leader' ? 1 : 0, 'Whether this member is the leader.'),
    gauge('etcd_server_is_learner', member.isLearner ? 1 : 0, 'Whether this member is a learner.'),
    gauge('etcd_server_proposals_committed_total', metrics.committed.index, 'The number of committed entries.'),
    gauge('etcd_server_proposals_applied_total', metrics.lastApplied.index, 'The number of applied entries.'),
    gauge('etcd_server_proposals_pending', metrics.pendingProposals, 'The number of pending proposals.'),
    gauge(
      'etcd_mvcc_db_total_size_in_bytes',
      await fileBytesIn(member.stateDirectory),
      'The size of the database files in bytes.',
    ),
    gauge('etcd_debugging_mvcc_current_revision', newest, 'The current revision.'),
    gauge('etcd_debugging_mvcc_compact_revision', oldest, 'The oldest retained revision.'),
    gauge('process_resident_memory_bytes', process.memoryUsage.rss(), 'Resident memory size in bytes.'),
    counter('process_cpu_seconds_total', (user + system) / 1e6, 'Total user and system CPU time in seconds.'),
  ];
  const version = `# TYPE etcd_server_version gauge\netcd_server_version{server_version="${API_VERSION}"} 1\n`;
  return version + all.map(textOf).join('');
}

function textOf({ name, type, help, value }: Metric): string {
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${name} ${value}\n`;
}

/** The API for those who speak no gRPC: each method under a path of its own, as etcd's gateway has it. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { GrpcServer, Method } from '../rpc/grpc-server.ts';
import { StatusError } from '../rpc/status.ts';
import { status } from '../rpc/status-codes.ts';
import { fromJson } from '../wire/json.ts';
import { JsonCall } from './json-call.ts';

const SERVICES: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'etcdserverpb.KV': {
    ...{ 'kv/range': 'Range', 'kv/put': 'Put', 'kv/deleterange': 'DeleteRange', 'kv/txn': 'Txn' },
    'kv/compaction': 'Compact',
  },
  'etcdserverpb.Watch': { watch: 'Watch' },
  'etcdserverpb.Lease': {
    ...{ 'lease/grant': 'LeaseGrant', 'lease/revoke': 'LeaseRevoke', 'kv/lease/revoke': 'LeaseRevoke' },
    ...{ 'lease/keepalive': 'LeaseKeepAlive', 'lease/leases': 'LeaseLeases', 'kv/lease/leases': 'LeaseLeases' },
    ...{ 'lease/timetolive': 'LeaseTimeToLive', 'kv/lease/timetolive': 'LeaseTimeToLive' },
  },
  'etcdserverpb.Cluster': {
    ...{ 'cluster/member/add': 'MemberAdd', 'cluster/member/remove': 'MemberRemove' },
    ...{ 'cluster/member/list': 'MemberList', 'cluster/member/promote': 'MemberPromote' },
    'cluster/member/update': 'MemberUpdate',
  },
  'etcdserverpb.Maintenance': {
    ...{ 'maintenance/alarm': 'Alarm', 'maintenance/status': 'Status', 'maintenance/defragment': 'Defragment' },
    ...{ 'maintenance/hash': 'HashKV', 'maintenance/snapshot': 'Snapshot' },
    'maintenance/transfer-leadership': 'MoveLeader',
  },
  'v3lockpb.Lock': { 'lock/lock': 'Lock', 'lock/unlock': 'Unlock' },
  'v3electionpb.Election': {
    ...{ 'election/campaign': 'Campaign', 'election/proclaim': 'Proclaim', 'election/leader': 'Leader' },
    ...{ 'election/observe': 'Observe', 'election/resign': 'Resign' },
  },
};

const ROUTES: ReadonlyMap<string, string> = new Map(
  Object.entries(SERVICES).flatMap(([service, methods]) =>
    Object.entries(methods).map(([path, method]) => [`/v3/${path}`, `/${service}/${method}`] as const),
  ),
);

const BODY_BYTES_MAX = 4 * 1024 * 1024;

/** `undefined` for a path that is none of the API. */
export function findRoute(server: GrpcServer, path: string): Method | undefined {
  const route = ROUTES.get(path);
  return route === undefined ? undefined : server.find(route);
}

export async function answerJson(
  { description, handler }: Method,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  try {
    const messages = messagesIn(await bodyOf(request)).map((json) => fromJson(description.request, json));
    const call = new JsonCall(response, description);
    const listener = handler(call);
    response.once('close', () => listener.onGone());
    for (const message of messages) {
      listener.onMessage(message);
    }
    listener.onEnd();
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    new JsonCall(response, description).fail(
      error instanceof StatusError ? error : new StatusError(status.INVALID_ARGUMENT, message),
    );
  }
}

/** Of those who send several, each begins where the one before it ends. @throws SyntaxError */
function messagesIn(body: string): readonly unknown[] {
  return body.trim() === '' ? [{}] : body.split(/(?<=\})\s*(?=\{)/).map((text): unknown => JSON.parse(text));
}

async function bodyOf(request: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of request) {
    bytes += chunk.byteLength;
    if (bytes > BODY_BYTES_MAX) {
      throw new StatusError(status.RESOURCE_EXHAUSTED, `a request has more than ${BODY_BYTES_MAX} bytes`);
    }
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

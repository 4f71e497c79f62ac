/** A client of the Service. Like an open connection, it stays with one pod, ready or not, until a request fails. */
import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { sendRequest } from '../support/http.ts';
import type { Pod } from './pod.ts';
import { type Post, type Product, SafeError } from './product.ts';
import type { Release } from './release.ts';

/** Longer than the products' own timeouts, so that they report the outcome themselves. */
const REQUEST_TIMEOUT_MS = 15_000;
/** Shorter than the time after which a server closes an idle connection. */
const IDLE_TIMEOUT_MS = 2000;

/** @param pick Chooses the pod of a new connection. */
export function connect(release: Release, product: Product, pick: (ready: Pod[]) => Pod | undefined): Post {
  const isTls = release.hasTls && product.hasClientTls;
  const agent = new (isTls ? HttpsAgent : HttpAgent)({ keepAlive: true, timeout: IDLE_TIMEOUT_MS });
  let pod: Pod | undefined;
  return async (path, body) => {
    if (pod?.deleted.aborted) {
      agent.destroy();
    }
    const isConnected = Object.values(agent.freeSockets).some((sockets) => sockets?.some(({ writable }) => writable));
    pod = isConnected ? pod : pick(release.pods.filter(({ isReady }) => isReady));
    if (pod === undefined) {
      throw new SafeError('no pod is ready');
    }
    const { tokens = {}, tls = {} } = release.secrets;
    const request = {
      ...{ agent, host: pod.ip, port: pod.port('client'), method: 'POST', path },
      // A client that waited for its timeout would leave the next step without load.
      signal: pod.deleted,
      ...(isTls && { servername: pod.hostName, ca: tls['ca.crt'], cert: tls['tls.crt'], key: tls['tls.key'] }),
      headers: 'etcd' in release.values ? {} : { authorization: `Bearer ${tokens['application']?.split('\n')[0]}` },
    };
    const outcome = await sendRequest(request, REQUEST_TIMEOUT_MS, JSON.stringify(body));
    if (outcome.type === 'response' && outcome.status === 200) {
      return JSON.parse(outcome.body);
    }
    agent.destroy();
    const isSafe =
      outcome.type === 'response' ? product.safeStatuses.includes(outcome.status) : outcome.type === 'failed';
    const message = `${pod.name}: ${outcome.type === 'response' ? `${outcome.status} ${outcome.body}` : outcome.code}`;
    throw isSafe ? new SafeError(message) : new Error(message);
  };
}

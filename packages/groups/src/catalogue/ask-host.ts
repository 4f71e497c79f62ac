/** A call from one host to another for background work, which must continue while a host is down. */

import type { NodeId } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { isError } from 'zlayer-consensus/toolkit';
import type { RemoteMethod } from '../replicas/remote-method.ts';
import type { Replicas } from '../replicas/replicas.ts';

/** Calls `method` on `host` once. If the call fails, it logs why, with a rate limit, and returns `null`. */
export async function askHost<Request, Response>(
  { node, replicas }: { readonly node: NodeHandle; readonly replicas: Replicas },
  host: NodeId,
  method: RemoteMethod<Request, Response>,
  { request, timeoutMs }: { readonly request: Request; readonly timeoutMs: number },
): Promise<Response | null> {
  const { nodeId, logger } = node.env;
  const { network, shared, closing } = replicas;
  try {
    return await network.callHost(host, method, request, { timeoutMs, signal: closing });
  } catch (error) {
    if (!closing.aborted) {
      const subject = `the call ${method.name} to host ${host}`;
      const message = `${subject} failed, and will be repeated: ${isError(error) ? error.message : String(error)}`;
      shared.logLines.add({ level: 'warn', subject, message, fields: { nodeId } }, logger);
    }
    return null;
  }
}

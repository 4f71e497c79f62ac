/** The worker behind `ConnectionThread`. */
import { workerData } from 'node:worker_threads';
import {
  type Connection,
  LocalConnection,
  type Row,
  type ThreadData,
  type ThreadRequest,
  type ThreadResponse,
} from './connections.ts';

// Safe: `ConnectionThread` passes this type.
const { port, responded } = workerData as ThreadData;
const connections = new Map<number, Connection>();

function respond({ connection, path, call, sql }: ThreadRequest): Row {
  const open = connections.get(connection) ?? new LocalConnection(path);
  connections.set(connection, open);
  if (call === 'get') {
    return open.get(sql);
  }
  if (call === 'exec') {
    open.exec(sql);
  } else {
    open.close();
    connections.delete(connection);
  }
  return {};
}

port.on('message', (request: ThreadRequest) => {
  let reply: ThreadResponse;
  try {
    reply = { row: respond(request), error: null };
  } catch (error) {
    reply = { row: {}, error: String(error) };
  }
  port.postMessage(reply);
  Atomics.store(responded, 0, 1);
  Atomics.notify(responded, 0);
});

/** The other side of `ConnectionThread`. */
import { workerData } from 'node:worker_threads';
import {
  type Connection,
  LocalConnection,
  type Row,
  type ThreadAnswer,
  type ThreadData,
  type ThreadRequest,
} from './connections.ts';

// What ConnectionThread passes.
const { port, answered } = workerData as ThreadData;
const connections = new Map<number, Connection>();

function answer({ connection, path, call, sql }: ThreadRequest): Row {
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
  let reply: ThreadAnswer;
  try {
    reply = { row: answer(request), error: null };
  } catch (error) {
    reply = { row: {}, error: String(error) };
  }
  port.postMessage(reply);
  Atomics.store(answered, 0, 1);
  Atomics.notify(answered, 0);
});

/** A thread with a node of zlayer-consensus: the application may block its own without costing a leadership. */
import { parentPort } from 'node:worker_threads';
import type { Logger } from 'zlayer-consensus';
import type { NodeOptions } from '../copy/in-place-state.ts';
import { startNodeOver } from './node-handlers.ts';
import { RemoteFile } from './remote-file.ts';
import { type Handlers, ThreadRpc } from './thread-rpc.ts';

if (parentPort === null) {
  throw new TypeError('this module is the main one of a thread');
}

const handlers: { [name: string]: Handlers[string] } = {
  /** The other calls of the node are there when this is done. */
  async start(signal, options: NodeOptions, hasLogger: boolean): Promise<void> {
    const onFatal = (): void => void calls.call('onNodeFatal', []);
    Object.assign(handlers, await startNodeOver(file, { ...options, signal, ...(hasLogger && { logger }) }, onFatal));
  },
  nextChunk: () => file.nextChunk(),
};
const calls = new ThreadRpc(parentPort, handlers);
const file = new RemoteFile(calls.call);

const forward =
  (level: keyof Logger): Logger[keyof Logger] =>
  (fields, message) =>
    // As in the library, a logger that throws stops nothing.
    void calls.call('log', [level, JSON.parse(JSON.stringify(fields)), message]).catch(() => undefined);
const logger: Logger = {
  debug: forward('debug'),
  info: forward('info'),
  warn: forward('warn'),
  error: forward('error'),
};

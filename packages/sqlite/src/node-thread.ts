/** Entry point of the consensus thread. It keeps sending heartbeats while the application's event loop is blocked. */
import { parentPort } from 'node:worker_threads';
import type { Logger } from 'zlayer-consensus';
import type { Authorize } from 'zlayer-consensus/ports';
import { PendingDecision, withPlainErrors } from 'zlayer-consensus/toolkit';
import type { NodeOptions } from './node/copy/in-place-state.ts';
import { type Outcomes, standIns } from './node/thread/function-options.ts';
import { startNodeOver } from './node/thread/node-handlers.ts';
import { RemoteFile } from './node/thread/remote-file.ts';
import { type Handlers, ThreadRpc } from './node/thread/thread-rpc.ts';
import type { ThreadHostOptions } from './tenant/host-handlers.ts';

if (parentPort === null) {
  throw new TypeError('this module must be run as a worker thread');
}

interface Start {
  readonly program: 'node' | 'host';
  /** The options that are not functions. A host has its own in addition to those of a node. */
  readonly plain: NodeOptions & ThreadHostOptions;
  readonly outcomes: Outcomes;
  /** The methods of the option `logger`, if it is set. The node rejects a logger that lacks one. */
  readonly logLevels: readonly (keyof Logger)[] | null;
  readonly hasAuthorize: boolean;
}

let outcomes: Outcomes = {};
const handlers: { [name: string]: Handlers[string] } = {
  /** Starts the node or the host, and registers its handlers. */
  async start(signal, { program, plain, outcomes: first, logLevels, hasAuthorize }: Start): Promise<void> {
    outcomes = first;
    const functions = {
      ...standIns(() => outcomes),
      ...(hasAuthorize && { authorize }),
      ...(logLevels && { logger: loggerWith(logLevels) }),
    };
    const options = { ...plain, ...functions, signal };
    const onFatal = (): void => void calls.call('onNodeFatal', []);
    if (program === 'node') {
      Object.assign(handlers, await startNodeOver(file, options, onFatal));
    } else {
      // Imported here, so that a single database does not load zlayer-groups.
      const { serveHost } = await import('./tenant/host-handlers.ts');
      await serveHost(options, { call: calls.call, register: (more) => Object.assign(handlers, more), onFatal });
    }
  },
  refresh(_signal, latest: Outcomes): void {
    outcomes = latest;
  },
  nextChunk: () => file.nextChunk(),
};
const calls = new ThreadRpc(parentPort, handlers);
const file = new RemoteFile(calls.call);

/** Only the call that is being authorized waits for the application's thread. Calls of peers never reach the hook. */
const authorize: Authorize = (identity, call) =>
  // Safe: the node's listeners accept a pending decision, and the handler resolves with nothing.
  new PendingDecision(calls.call('authorize', [identity, call]) as Promise<void>) as unknown as boolean;

const forward =
  (level: keyof Logger): Logger[keyof Logger] =>
  (fields, message) =>
    // As in the library, errors thrown by the logger are ignored.
    void calls
      .call('log', [level, JSON.parse(JSON.stringify(withPlainErrors(fields))), message])
      .catch(() => undefined);

function loggerWith(levels: readonly (keyof Logger)[]): Logger {
  return Object(Object.fromEntries(levels.map((level) => [level, forward(level)])));
}

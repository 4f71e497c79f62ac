/** A host and its proxy, which exchange messages as between two threads. Both run here, so a test can inspect the host. */
import assert from 'node:assert/strict';
import { MessageChannel } from 'node:worker_threads';
import { StoppedError } from 'zlayer-consensus';
import type { Host, HostOptions, Kinds } from 'zlayer-groups';
import type { ProxyCalls } from '../../src/node/thread/node-proxy.ts';
import { invoke, ThreadRpc } from '../../src/node/thread/thread-rpc.ts';
import { type HostProxyCalls, type HostThreadCalls, serveHost } from '../../src/tenant/host-handlers.ts';
import { startHostThread } from '../../src/tenant/host-proxy.ts';

export async function startHostOnChannel<Of extends Kinds>(given: HostOptions<Of>): Promise<Host<Of>> {
  let parts: Host['parts'] | undefined;
  // Safe: the casts only stand for the steps of `startHost` that split the options and join the result.
  const proxy = await startHostThread(given as never, (_program, options, side) => {
    const { port1, port2 } = new MessageChannel();
    const handlers = {};
    const application = new ThreadRpc<HostThreadCalls>(port1, { ...side.handlers, ...side.proxy.handlers });
    const consensus = new ThreadRpc<HostProxyCalls & ProxyCalls>(port2, handlers);
    const { signal } = side.proxy;
    signal.addEventListener('abort', () => assert.equal(signal.reason.code, 'STOPPED'));
    const starting = serveHost(options as never, {
      call: consensus.call,
      register: (more) => Object.assign(handlers, more),
    });
    return {
      started: starting.then((host) => {
        parts = host.parts;
      }),
      callSync: (name, args) => invoke(handlers, name, undefined, args) as never,
      async call(name, ...rest) {
        const result = await application.call(name, ...rest);
        if (name === 'shutdown') {
          application.end(new StoppedError(options.id));
          port1.close();
          side.proxy.onExit(null);
          await side.close();
        }
        return result;
      },
    };
  });
  return { ...proxy, parts } as never;
}

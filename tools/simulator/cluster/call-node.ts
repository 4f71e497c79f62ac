/** Calls a node on behalf of the operator or the simulator, outside the clients' history. */
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { KvNode, SimNode } from './sim-node.ts';

export type CallResult<T> =
  | { readonly isOk: true; readonly value: T }
  /** `code` is the error code, `CRASHED` if the process died during the call, or `DOWN` if it was not running. */
  | { readonly isOk: false; readonly code: string; readonly message: string };

/** Runs `call` inside the node's process. Never rejects. */
export function callNode<T>(node: SimNode, call: (kvNode: KvNode) => Promise<T>): Promise<CallResult<T>> {
  const { process } = node;
  if (process === null || !node.isUp) {
    return Promise.resolve({ isOk: false, code: 'DOWN', message: 'the node is not running' });
  }
  return new Promise((resolve) => {
    const stopWatching = node.onEnd(() => resolve({ isOk: false, code: 'CRASHED', message: 'the process ended' }));
    process.io(() => {
      const kvNode = node.node;
      if (kvNode === null) {
        return;
      }
      attempt(() => call(kvNode)).then(
        (value) => {
          stopWatching();
          resolve({ isOk: true, value });
        },
        (error: unknown) => {
          stopWatching();
          const message = error instanceof Error ? error.message : String(error);
          resolve({ isOk: false, code: ConsensusError.is(error) ? error.code : 'UNEXPECTED', message });
        },
      );
    });
  });
}

async function attempt<T>(call: () => Promise<T>): Promise<T> {
  return await call();
}

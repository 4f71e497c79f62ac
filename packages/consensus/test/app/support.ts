import assert from 'node:assert/strict';
import { ConsensusError, ConsensusNode, type NodeEvent, type WithApp } from 'zlayer-consensus';
import type { NodeApp } from 'zlayer-consensus/app';
import { startTestCluster, type TestCluster } from 'zlayer-consensus-testing';

/** Resolves with the `ConsensusError` with which `call` rejects. */
export async function failureOf(call: Promise<unknown>): Promise<ConsensusError> {
  const error: unknown = await call.then(
    (value) => assert.fail(`resolved with ${JSON.stringify(value)}`),
    (thrown: unknown) => thrown,
  );
  assert.ok(ConsensusError.is(error), String(error));
  return error;
}

/** Returns an array to which the node's later events of this type are added. */
export function eventsOf<Type extends NodeEvent['type']>(
  node: Pick<ConsensusNode<unknown, unknown>, 'events'>,
  type: Type,
): readonly (NodeEvent & { type: Type })[] {
  const found: (NodeEvent & { type: Type })[] = [];
  const isWanted = (event: NodeEvent): event is NodeEvent & { type: Type } => event.type === type;
  void (async () => {
    for await (const event of node.events()) {
      if (isWanted(event)) {
        found.push(event);
      }
    }
  })();
  return found;
}

/** Starts a cluster in which `deploy` kills a node and starts it with another release. */
export async function startReleases<State, Api>(
  first: NodeApp<State, Api>,
  nodes = 3,
): Promise<{
  cluster: TestCluster<State, unknown, unknown, Api>;
  deploy(id: number, next: NodeApp<State, unknown>): Promise<WithApp<ConsensusNode<unknown, unknown, State>, Api>>;
}> {
  let release: NodeApp<State, unknown> = first;
  // Safe: a test calls only what the node's release defines.
  const app = { instantiate: (host) => release.instantiate(host) } as NodeApp<State, Api>;
  const cluster = await startTestCluster({ app, nodes });
  const deploy = (id: number, next: NodeApp<State, unknown>) => {
    cluster.crash(id);
    release = next;
    return cluster.restart(id);
  };
  return { cluster, deploy };
}

/** Gives access to the untyped calls of a node with an app, to send what a client or another release could. */
export function untyped(node: object): ConsensusNode<unknown, unknown> {
  assert.ok(node instanceof ConsensusNode);
  return node;
}

/** Compiles only if `A` and `B` are the same type. */
export function sameType<A, B>(
  _proof: (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : never,
): void {
  // Checked by the compiler.
}

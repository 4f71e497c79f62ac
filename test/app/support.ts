import assert from 'node:assert/strict';
import { ConsensusError, type ConsensusNode, type NodeEvent } from 'zlayer-consensus';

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

/** Compiles only if `A` and `B` are the same type. */
export function sameType<A, B>(
  _proof: (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : never,
): void {
  // Checked by the compiler.
}

/** What ends a node for good, whatever it was. */
import type { NodeId } from '../core/ids.ts';
import { FatalError } from './errors.ts';

export function fatalError(nodeId: NodeId, cause: unknown): FatalError {
  return new FatalError(nodeId, cause instanceof Error ? cause.message : String(cause), cause);
}

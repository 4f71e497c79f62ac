import type { ConsensusNode } from 'zlayer-consensus';
import type { Coordination } from 'zlayer-coordination';
import type { Request, Response } from 'zlayer-coordination/store';

/** Returns the whole node behind `keys.node`, for a test that proposes raw requests or triggers a snapshot. */
export function storeNodeOf({ node }: Pick<Coordination, 'node'>): ConsensusNode<Request, Response> {
  return node as ConsensusNode<Request, Response>;
}

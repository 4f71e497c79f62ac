/** Runs many queries of a group after one linearizable read. Routing and confirming a small query costs more than it. */

import type { Deadline } from 'zlayer-consensus/toolkit';
import type { GroupName } from '../catalogue/names.ts';
import type { Router } from './router.ts';

/** Runs a query on this host's replica. It is not retried on another replica. */
export type LocalQuery = (query: unknown) => Promise<unknown>;

const STALE = { consistency: 'stale' } as const;

/**
 * Calls `use` once this host's replica has every write that was acknowledged before this call. The state of a replica
 * never goes back, so each of the queries of `use` is as fresh as a linearizable read that began with this call.
 * @param deadline - Limits the wait for the replica, but not `use`.
 * @throws the errors of `GroupReader.read`
 */
export function withLocalQueries<T>(
  router: Router,
  name: GroupName,
  deadline: Deadline,
  use: (run: LocalQuery) => Promise<T>,
): Promise<T> {
  return router.route(
    {
      name,
      access: 'read',
      local: async (replica, limit) => {
        await replica.node.read(() => undefined, limit);
        return await use(async (query) => {
          const result = await replica.node.query(query, STALE);
          replica.assertNotSealed();
          return result;
        });
      },
    },
    deadline,
  );
}

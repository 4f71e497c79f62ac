/** Three processes of zlayer-sqlite, which run the loads of the comparison with PostgreSQL. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { join } from 'node:path';
import type { DatabaseOptions } from 'zlayer-sqlite';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import type { FixedRateSystem } from '../support/fixed-rate.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';
import type { SqliteMethods } from './sqlite-process.ts';
import type { Operation } from './sqlite-table.ts';

interface Cluster extends AsyncDisposable {
  /** Runs a load in the leader's process. */
  readonly load: (operation: Operation | 'lease-read', load: LoadOptions) => Promise<LoadResult>;
  /** Returns a caller in each node's process, the leader's first. */
  readonly callers: (operation: Operation) => FixedRateSystem['callers'];
}

/** Starts three nodes. Node 1 is the leader. The first nodes serve remote SQL at `sqlAddresses`. */
export async function startCluster(
  options: Partial<DatabaseOptions> = {},
  sqlAddresses: readonly string[] = [],
): Promise<Cluster> {
  const [peers, scratch] = [await freeAddresses(3), await makeScratch()];
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => scratch.remove());
  const nodes = peers.map((address, index) => {
    const rpc = new RpcClient<SqliteMethods>(fork(new URL('sqlite-process.ts', import.meta.url)));
    cleanup.defer(() => rpc.disconnect());
    return { id: index + 1, address, rpc };
  });
  await Promise.all(
    nodes.map(({ id, address, rpc }) => {
      const own = { id, address, peers, directory: join(scratch.directory, `${id}`) };
      const sqlAddress = sqlAddresses[id - 1];
      return rpc.call('open', {
        ...options,
        ...own,
        ...(sqlAddress !== undefined && { remote: { address: sqlAddress } }),
      });
    }),
  );
  const leader = nodes[0] ?? assert.fail();
  const load: Cluster['load'] = (operation, options) => leader.rpc.call(operation, options);
  const callers: Cluster['callers'] = (operation) =>
    nodes.map(
      ({ rpc }) =>
        (schedule) =>
          rpc.call('schedule', { operation, schedule }),
    );
  return Object.assign(cleanup.move(), { load, callers });
}

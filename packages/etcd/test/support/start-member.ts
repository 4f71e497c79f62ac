import { rmSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { storeNodeOf } from '../../../../test/support/store-node.ts';
import { type Etcd, startEtcd } from '../../src/start/start-etcd.ts';
import type { EtcdOptions } from '../../src/wire/options.ts';
import { ApiClient } from './api-client.ts';
import { quickDirectory } from './quick-directory.ts';

export type TestMember = Etcd & { readonly client: ApiClient };

/** Starts a member in this process, with a client. It stops when the test ends. */
export async function startMember(t: TestContext, options: EtcdOptions): Promise<TestMember> {
  const { dataDir = quickDirectory() } = options;
  const etcd = await startEtcd({ dataDir, listenClientUrls: ['http://127.0.0.1:0'], ...options });
  const client = new ApiClient(etcd.clientAddresses[0] ?? '');
  t.after(async () => {
    client.close();
    await storeNodeOf(etcd.keys).raft.shutdown();
    await etcd.shutdown();
    if (options.dataDir === undefined) {
      rmSync(dataDir, { recursive: true });
    }
  });
  return { ...etcd, client };
}

/** Hosts of one kind, on which a test deploys releases. */

import { type GroupsStatus, type Kind, type MemoryCalls, memoryKind } from '../../src/index.ts';
import { TestHosts } from './test-hosts.ts';

interface Release {
  readonly kinds: { readonly shop: Kind<string[], MemoryCalls<string, number, null, string>> };
}

export interface Shops {
  readonly hosts: TestHosts<Release['kinds']>;
  /** Reads a group through one host. The default key is `a`. */
  readonly read: (id: number, key?: string) => Promise<string>;
  readonly readAll: () => Promise<string[]>;
  readonly write: (item: string, key?: string) => Promise<number>;
  readonly status: () => Promise<GroupsStatus>;
  readonly asleep: () => Promise<void>;
  readonly deploy: (next: Release, ids?: number[], how?: 'stop' | 'kill') => Promise<void>;
}

/** Appends the version to each item. A `suffix` changes `apply` without a version. */
export function release(min: number, max: number, suffix = ''): Release {
  const shop = memoryKind({
    versions: { min, max },
    initialState: (): string[] => [],
    apply: (items, item: string, { version }) => items.push(`${item}${version}${suffix}`) && version,
    query: (items, _query: null) => items.join(),
  });
  return { kinds: { shop } };
}

export async function start(first: Release = release(1, 1), hostCount = 3): Promise<Shops> {
  const hosts = await TestHosts.start({ ...first, hostCount, hibernateAfterMs: 2000 });
  const read = (id: number, key = 'a') =>
    hosts.run(hosts.host(id).group('shop', key).query(null, { consistency: 'stale' }));
  return {
    hosts,
    read,
    readAll: async () => [await read(1), await read(2), await read(3)],
    write: (item: string, key = 'a') => hosts.run(hosts.host(1).group('shop', key).propose(item)),
    status: () => hosts.run(hosts.host(1).status()),
    asleep: () => hosts.until(() => hosts.awakeCount === 0, 'all groups to hibernate'),
    async deploy(next, ids = [1, 2, 3], how = 'stop') {
      for (const id of ids) {
        await (how === 'stop' ? hosts.stop(id) : hosts.crash(id, false));
      }
      await hosts.run(Promise.all(ids.map((id) => hosts.launch(id, next, hosts.ids))));
      await hosts.until(() => hosts.running.every(({ parts }) => parts.catalogue.isRegistered), 'the registrations');
      await hosts.advance(300);
    },
  };
}

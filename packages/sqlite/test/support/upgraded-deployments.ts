/** Named databases that run on release 0.5.0 or on the current source: as single nodes, or as tenants of three hosts. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type Host, memoryKind, startHost } from 'zlayer-groups';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import type { BaseDatabase } from '../../src/database/database.ts';
import { type DatabaseOptions, openDatabaseOn } from '../../src/open-database.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { CONFIG, type ShopKinds } from '../tenant/support.ts';
import { SILENT } from './databases.ts';
import { extractRelease } from './earlier-release.ts';

export interface Library {
  readonly openDatabaseOn: typeof openDatabaseOn;
  readonly sqliteKind: typeof sqliteKind;
  readonly memoryKind: typeof memoryKind;
  readonly startHost: typeof startHost;
}

export type MigrationOptions = Pick<DatabaseOptions, 'migrations' | 'migrationsBaseline'>;

export interface Deployment {
  readonly type: 'nodes' | 'tenants';
  /** Each names its database. */
  readonly warnings: readonly string[];
  /** Restarts one process at a time, and calls `afterRestart` after each. */
  deploy(library: Library, options: MigrationOptions, afterRestart?: () => Promise<void>): Promise<void>;
  /** Opens a database in every process, and calls `script` in one. */
  use<T>(name: string, script: (database: BaseDatabase) => Promise<T>): Promise<T>;
  close(): Promise<unknown>;
}

export const OLD_COMMIT = 'af3c8469';
export const CURRENT: Library = { openDatabaseOn, sqliteKind, memoryKind, startHost };

export async function loadOldLibrary(): Promise<Library> {
  const packages = extractRelease(OLD_COMMIT, ['sqlite', 'groups']);
  const paths = ['sqlite/src/open-database.ts', 'sqlite/src/tenant/sqlite-kind.ts', 'groups/src/index.ts'];
  return Object.assign({}, ...(await Promise.all(paths.map((path) => import(`${packages}/${path}`)))));
}

export async function createNodes(): Promise<Deployment> {
  const [peers, root] = [await freeAddresses(1), temporaryDirectory()];
  const warnings: string[] = [];
  let deployed = { library: CURRENT, options: {} };
  return {
    type: 'nodes',
    warnings,
    async deploy(library, options, afterRestart) {
      deployed = { library, options };
      await afterRestart?.();
    },
    async use(name, script) {
      const logger = {
        ...SILENT,
        warn: (_fields: object, message: string) => void warnings.push(`${name}: ${message}`),
      };
      const node = { id: 1, address: peers[0] ?? '', peers, directory: join(root, name), config: CONFIG, logger };
      const database = await deployed.library.openDatabaseOn('application', { ...node, ...deployed.options });
      return await script(database).finally(() => database.close());
    },
    close: async () => undefined,
  };
}

export async function createTenants(): Promise<Deployment> {
  const [peers, root] = [await freeAddresses(3), temporaryDirectory()];
  const warnings: string[] = [];
  const hosts: Host<ShopKinds>[] = [];
  let deployed: Library | null = null;
  const logger = { ...SILENT, warn: (_fields: object, message: string) => void warnings.push(message) };
  const restart = async (index: number, library: Library, options: MigrationOptions): Promise<void> => {
    // A second kind keeps the host on this thread, which saves loading the source in a worker at each restart.
    const kinds = {
      shop: library.sqliteKind(options),
      other: library.memoryKind({ initialState: () => null, apply: () => 0 }),
    };
    const node = { id: index + 1, address: peers[index] ?? '', peers, directory: join(root, `${index}`) };
    await hosts[index]?.shutdown();
    hosts[index] = await library.startHost<ShopKinds>({
      ...node,
      config: CONFIG,
      hibernateAfterMs: 200,
      logger,
      kinds,
    });
  };
  return {
    type: 'tenants',
    warnings,
    async deploy(library, options, afterRestart) {
      // This release does not run beside 0.5.0, so a change of the library stops all hosts first.
      if (library !== deployed) {
        deployed = library;
        await Promise.all(hosts.map((host) => host.shutdown()));
        await Promise.all(peers.map((_, index) => restart(index, library, options)));
        await afterRestart?.();
        return;
      }
      for (const index of peers.keys()) {
        await restart(index, library, options);
        await afterRestart?.();
      }
    },
    async use(name, script) {
      const opening = hosts.map((host) => host.open('shop', name));
      const outcomes = await Promise.allSettled(opening);
      assert.equal(new Set(outcomes.map(({ status }) => status)).size, 1, `only some hosts have opened ${name}`);
      return await script(await Promise.race(opening));
    },
    close: () => Promise.all(hosts.map((host) => host.shutdown())),
  };
}

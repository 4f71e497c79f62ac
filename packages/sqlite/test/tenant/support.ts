/** Hosts with a database for each tenant, in one process, on real files and sockets. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Logger } from 'zlayer-consensus';
import { type Host, type HostOptions, memoryKind, NoReplicaError, type OpenableKind, startHost } from 'zlayer-groups';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { until } from '../../../../test/support/until.ts';
import { type Migrations, sql } from '../../src/index.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import type { TenantDatabase } from '../../src/tenant/tenant-handle.ts';
import { startHostOnChannel } from './host-on-channel.ts';

export type ShopKinds = { readonly shop: OpenableKind<TenantDatabase> };
export interface ShopOptions extends Partial<HostOptions<ShopKinds>> {
  /** Where consensus runs. The methods that inspect a host do not work for a worker. Default: see host-on-channel.ts. */
  readonly thread?: 'worker' | 'application' | 'channel';
}

/** Keeps a host on the application's thread. */
const counter = memoryKind({ initialState: () => null, apply: () => 0 });

export const MIGRATIONS: Migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };

/** Short election timeouts, because no test depends on who leads, and a restart waits for one. */
export const CONFIG = {
  heartbeatIntervalMs: 25,
  electionTimeoutMinMs: 300,
  electionTimeoutMaxMs: 600,
  proposeTimeoutMs: 60_000,
} as const;

/** A replica that has missed a few entries needs a copy of the file. */
export const SHORT_LOG: ShopOptions = { config: { ...CONFIG, snapshotLogsSinceLast: 4, maxInSnapshotLogToKeep: 0 } };

export function insert(database: TenantDatabase, text: string): Promise<unknown> {
  return database.run(sql`INSERT INTO item (text) VALUES (${text})`);
}

export function textsOf(view: Pick<TenantDatabase, 'all'>): string[] {
  return view.all<{ text: string }>(sql`SELECT text FROM item ORDER BY id`).map(({ text }) => text);
}

export class Shops {
  readonly root: string = mkdtempSync(join(tmpdir(), 'zlayer-tenants-'));
  /** The lines of level `info` and above. */
  readonly logLines: string[] = [];
  readonly peers: readonly string[];
  readonly #options: ShopOptions;
  readonly #hosts = new Map<number, Host<ShopKinds>>();

  static async create(hostCount: number, options: ShopOptions): Promise<Shops> {
    return new Shops(await freeAddresses(hostCount), options);
  }

  static async start(hostCount: number, options: ShopOptions = {}): Promise<Shops> {
    const shops = await Shops.create(hostCount, options);
    await Promise.all(shops.peers.map((_, index) => shops.start(index + 1)));
    return shops;
  }

  private constructor(peers: readonly string[], options: ShopOptions) {
    this.peers = peers;
    this.#options = options;
  }

  get running(): Host<ShopKinds>[] {
    return [...this.#hosts.values()].filter(({ signal }) => !signal.aborted);
  }

  host(id: number): Host<ShopKinds> {
    return this.#hosts.get(id) ?? assert.fail(`host ${id} was never started`);
  }

  async start(id: number, options: ShopOptions = {}): Promise<Host<ShopKinds>> {
    const record = (_fields: object, message: string): void => void this.logLines.push(`host ${id}: ${message}`);
    const logger: Logger = { debug: () => undefined, info: record, warn: record, error: record };
    const { thread = 'channel', ...given } = { ...this.#options, ...options };
    const { kinds = { shop: sqliteKind({ migrations: MIGRATIONS, localReads: true }) } } = given;
    const host = await (thread === 'channel' ? startHostOnChannel : startHost)<ShopKinds>({
      id,
      address: this.peers[id - 1] ?? '',
      peers: this.peers,
      directory: join(this.root, String(id)),
      hibernateAfterMs: 25,
      config: CONFIG,
      logger,
      ...given,
      kinds: { ...kinds, ...(thread === 'application' && { counter }) },
    });
    this.#hosts.set(id, host);
    return host;
  }

  open(id: number, tenant: string): Promise<TenantDatabase> {
    return this.host(id).open('shop', tenant);
  }

  /** Creates the database through host 1, and opens it on a host that has a replica. */
  async openAnywhere(tenant: string): Promise<{ readonly from: number; readonly database: TenantDatabase }> {
    try {
      return { from: 1, database: await this.open(1, tenant) };
    } catch (error) {
      assert.ok(error instanceof NoReplicaError, String(error));
      const from = 1 + this.peers.indexOf(error.addresses[0] ?? '');
      return { from, database: await this.open(from, tenant) };
    }
  }

  groupOf(tenant: string): number {
    const ids = this.running.flatMap(({ parts }) => parts.catalogue.find({ kind: 'shop', key: tenant })?.id ?? []);
    return ids.length > 0 ? Math.max(...ids) : assert.fail(`${tenant} does not exist`);
  }

  directoryOf(id: number, tenant: string): string {
    return join(this.root, String(id), 'groups', 'state', String(this.groupOf(tenant)));
  }

  isAwake(id: number, tenant: string): boolean {
    return this.host(id).parts.replicas.awake.has(this.groupOf(tenant));
  }

  untilHibernated(tenant: string): Promise<void> {
    const group = this.groupOf(tenant);
    return until(() => !this.running.some(({ parts }) => parts.replicas.isActive(group)), `${tenant} to hibernate`);
  }

  countOf(id: number, name: string): number {
    return this.host(id).parts.node.raft.runtime.registry.counts.get(name) ?? 0;
  }

  /**
   * Waits for the first scrub of a host that has one database. The next one is due a day later. Call this before you
   * damage the file: otherwise the scrub may find the damage first and replace the replica, which makes its handles fail.
   */
  untilScrubbed(id: number): Promise<void> {
    return until(() => this.countOf(id, 'scrub.passed') > 0, `the first scrub of host ${id}`);
  }

  /** Lets at least the time pass in which an unused database hibernates. */
  async outlastIdleTenant(): Promise<void> {
    await insert(await this.open(1, 'idle'), 'a');
    await this.untilHibernated('idle');
  }

  async close(): Promise<void> {
    await Promise.all([...this.#hosts.values()].map((host) => host.shutdown()));
    rmSync(this.root, { recursive: true });
  }
}

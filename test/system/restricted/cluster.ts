/** The sandboxed processes of one product, and the calls that restricted.slow.test.ts makes on them. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { Ledger } from '../../../tools/chaos/lifecycle/ledger.ts';
import { eventually } from '../../../tools/chaos/support/failure.ts';
import { Member } from '../../compat/upgrade-cluster.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { NodeProcess } from '../../support/node-process.ts';
import { inSandbox } from '../../support/sandbox.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import type { Product, Settings } from './products.ts';

export interface Failure {
  readonly call: string;
  readonly message: string;
}

type Calls = Readonly<Record<string, () => Promise<unknown>>>;

const PROGRAM = new URL('node-process.ts', import.meta.url);
const COMMANDS = {
  cli: new URL('../../../packages/cli/src/main.ts', import.meta.url),
  sqlite: new URL('../../../packages/sqlite/src/cli/main.ts', import.meta.url),
  etcd: new URL('../../../packages/etcd/src/cli/main.ts', import.meta.url),
};

/** The pause between two calls of a kind, which keeps the load bearable for a busy machine. */
const pauseMsOf = (call: string): number => (call === 'write' ? 50 : 700);

/** Repeats `attempt` until it succeeds. */
export function retry<T>(attempt: () => Promise<T>): Promise<T> {
  return eventually(attempt, 45_000, 200);
}

export class RestrictedCluster {
  readonly product: Product;
  readonly ledger: Ledger = new Ledger();
  readonly tokenFile: string;
  /** The continuous backup of SQLite. */
  readonly store: string;
  readonly #t: TestContext;
  /** The only directory that the processes can write. To those of another cluster, it is read-only. */
  readonly #volume = temporaryDirectory();
  readonly #peers: readonly string[];
  readonly #clientAddresses: readonly string[];
  readonly #members = new Map<number, Member>();

  private constructor(t: TestContext, product: Product, addresses: readonly string[]) {
    this.#t = t;
    this.product = product;
    this.#peers = addresses.slice(0, addresses.length / 2);
    this.#clientAddresses = addresses.slice(addresses.length / 2);
    this.tokenFile = join(this.#volume, 'token');
    writeFileSync(this.tokenFile, randomUUID());
    this.store = join(this.#volume, 'store');
    mkdirSync(this.store);
  }

  /** Starts no process. */
  static async prepare(t: TestContext, product: Product, size: number): Promise<RestrictedCluster> {
    return new RestrictedCluster(t, product, await freeAddresses(2 * size));
  }

  member(id: number): Member {
    return this.#members.get(id) ?? assert.fail(`node ${id} was never started`);
  }

  addressOf(id: number): string {
    return this.#peers[id - 1] ?? assert.fail(`there is no node ${id}`);
  }

  directoryOf(id: number): string {
    return join(this.#volume, `node-${id}`);
  }

  /** Starts three nodes, of which node 1 leads. */
  async form(): Promise<void> {
    await Promise.all([1, 2, 3].map((id) => this.start(id, { store: this.store })));
    const nodeId = await this.member(1).call('nodeId');
    await retry(() => this.member(1).call('transferLeadership', nodeId));
    await Promise.all([1, 2, 3].map((id) => this.writeMany(id, 1)));
  }

  async start(id: number, more: Pick<Settings, 'store' | 'from' | 'isRestoring'> = {}): Promise<void> {
    const settings: Settings = {
      product: this.product,
      id,
      address: this.addressOf(id),
      peers: this.#peers,
      clientAddress: this.#clientAddresses[id - 1] ?? '',
      directory: this.directoryOf(id),
      tokenFile: this.tokenFile,
      ...more,
    };
    const sandbox = inSandbox({ volume: this.#volume, temporaryFolder: id === 3 ? 'small' : 'none' });
    const member = new Member(this.#t, PROGRAM, settings, sandbox);
    this.#members.set(id, member);
    await member.whenPrinted(/^started$/m);
    await retry(async () => assert.ok(await member.call('isReady'), `node ${id} is not ready`));
  }

  /** Runs a command line in a sandbox, and asserts that it succeeds. */
  async run(command: 'cli' | 'sqlite' | 'etcd', ...args: readonly string[]): Promise<void> {
    const sandbox = inSandbox({ volume: this.#volume, temporaryFolder: 'none' });
    const child = new NodeProcess(this.#t, [COMMANDS[command], ...args], sandbox);
    assert.deepEqual(await child.exit, [0, null], `${args.join(' ')}: ${child.stderr}`);
  }

  /** Lowers a node's limit so that it cannot open anything. Resolves with a function that restores the limit. */
  async exhaustDescriptors(id: number): Promise<() => void> {
    const member = this.member(id);
    const prlimit = (...args: readonly string[]): string =>
      execFileSync('prlimit', ['--pid', String(member.child.pid), ...args], { encoding: 'utf8' }).trim();
    const limit = prlimit('--nofile', '--output=SOFT', '--noheadings');
    if (this.product === 'etcd') {
      // Open a connection for each of the calls, because the node will accept none.
      await Promise.all(Object.keys(await this.#callsOf(id)).map(() => this.#post(id, 'kv/range', { key: 'eA==' })));
    }
    prlimit('--nofile=3:');
    await assert.rejects(member.call('openFile'), { code: 'EMFILE' });
    return () => void prlimit(`--nofile=${limit}:`);
  }

  /** Makes each kind of call on each of the nodes, one at a time. */
  async callOnce(ids: readonly number[]): Promise<readonly Failure[]> {
    const failures: Failure[] = [];
    for (const id of ids) {
      for (const [call, run] of Object.entries(await this.#callsOf(id))) {
        await run().catch(({ message }) => failures.push({ call, message }));
      }
    }
    return failures;
  }

  /** Repeats all kinds of call concurrently, until `end` has settled. */
  async callUntil(ids: readonly number[], end: Promise<unknown>): Promise<readonly Failure[]> {
    const failures: Failure[] = [];
    const ending = new AbortController();
    const repeat = async ([call, run]: readonly [string, Calls[string]]): Promise<void> => {
      while (!ending.signal.aborted) {
        await run().catch(({ message }) => failures.push({ call, message }));
        await delay(pauseMsOf(call));
      }
    };
    const calls = (await Promise.all(ids.map((id) => this.#callsOf(id)))).flatMap((each) => Object.entries(each));
    await Promise.all([...calls.map(repeat), end.finally(() => ending.abort())]);
    return failures;
  }

  async writeMany(id: number, count: number): Promise<void> {
    for (let done = 0; done < count; done += 1) {
      await this.#write(id);
    }
  }

  /** Asserts that every node is ready, and has each acknowledged write once, and none that was reported as not applied. */
  async check(): Promise<void> {
    for (const [id, member] of this.#members) {
      const asOfMs = Date.now();
      this.ledger.check(`node ${id}`, await member.call('list'), asOfMs);
      await retry(async () => assert.ok(await member.call('isReady'), `node ${id} is not ready: ${member.output}`));
    }
  }

  /** Resolves with the path of a new backup. */
  async backUp(id: number = 1): Promise<string> {
    const path = join(this.#volume, `backup-${randomUUID()}`);
    if (this.product === 'etcd') {
      const lines = (await this.#post(id, 'maintenance/snapshot')).trim().split('\n');
      writeFileSync(
        path,
        Buffer.concat(lines.map((line) => Buffer.from(JSON.parse(line).result.blob ?? '', 'base64'))),
      );
    } else {
      await this.member(id).call('backUp', path);
    }
    return path;
  }

  async #callsOf(id: number): Promise<Calls> {
    const member = this.member(id);
    const names = await member.call<readonly string[]>('callNames');
    const etcdCalls = {
      status: () => this.#post(id, 'maintenance/status'),
      // The first password makes the member load bcrypt.
      addUser: () => this.#post(id, 'auth/user/add', { name: randomUUID(), password: 'password' }),
      backUp: () => this.backUp(id),
    };
    return {
      write: () => this.#write(id),
      ...Object.fromEntries(names.map((name) => [name, () => member.call('call', name)])),
      ...(this.product === 'etcd' && etcdCalls),
    };
  }

  async #write(id: number): Promise<void> {
    const writeId = this.ledger.begin();
    try {
      await (this.product === 'etcd'
        ? this.#post(id, 'kv/put', { key: btoa(`id/${writeId}`) })
        : this.member(id).call('write', writeId));
      this.ledger.end(writeId, 'ok');
    } catch (error) {
      if (Object(error).retry === 'safe') {
        this.ledger.end(writeId, 'failed');
      }
      throw error;
    }
  }

  /** Calls etcd's JSON gateway. */
  async #post(id: number, path: string, body: object = {}): Promise<string> {
    const url = `http://${this.#clientAddresses[id - 1]}/v3/${path}`;
    const response = await fetch(url, { method: 'POST', body: JSON.stringify(body) });
    const text = await response.text();
    assert.ok(response.ok, text);
    return text;
  }
}

/**
 * Runs the commands of docs/operations against real processes, with one folder for each machine. Each machine keeps the
 * program and the files that earlier steps have left there.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { ClusterStatus } from 'zlayer-consensus/operations';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const MAIN = fileURLToPath(new URL('../../packages/cli/src/main.ts', import.meta.url));
export const PROGRAM: string = `"${process.execPath}" --conditions=zlayer-source --no-warnings "${MAIN}"`;

const APP = `
import { appBuilder } from 'zlayer-consensus/app';
const { command, query, define } = appBuilder(() => []);
const app = define({
  commands: { append: command({ run: (list, item) => list.push(item) }) },
  queries: { all: query({ run: (list) => [...list] }) },
});
`;

interface AppClient {
  readonly commands: { append(item: number): Promise<unknown> };
  readonly queries: { all(): Promise<number[]> };
}

/** The machines are 10.0.0.1 to 10.0.0.4 in the pages. */
const MACHINE_COUNT = 4;
const LIMIT_MS = 60_000;

/** Returns the code blocks of a section of a page in docs/operations. */
export function blocksOf(page: string, title: string): string[] {
  const sections = findSections(readRepositoryFile(`docs/operations/${page}.md`), 2);
  const section = sections.find(({ heading }) => heading === title);
  assert.ok(section !== undefined, `${page}.md has no section "${title}"`);
  return findCodeBlocks(section.text).map(({ code }) => code);
}

/** Returns loopback addresses in a form that `startNode` treats like those of other machines. */
async function machineAddresses(count: number): Promise<string[]> {
  return (await freeAddresses(count)).map((address) => address.replace(/^[^:]+/, '[::ffff:$&]'));
}

export class Site {
  /** The acknowledged writes that the cluster should have. A restore sets it back. */
  expected: readonly number[] = [];
  /** The option `peers` of each machine's program, as node IDs. */
  readonly peers: Map<number, readonly number[]> = new Map();
  /** Further options of every machine's `startNode`, as source text. */
  extraOptions = '';
  readonly #t: TestContext;
  readonly #folder = temporaryDirectory();
  readonly #addresses: string[];
  readonly #running = new Map<number, NodeProcess>();
  #writeCount = 0;

  static async create(t: TestContext): Promise<Site> {
    return new Site(t, await machineAddresses(MACHINE_COUNT));
  }

  private constructor(t: TestContext, addresses: string[]) {
    this.#t = t;
    this.#addresses = addresses;
    symlinkSync(fileURLToPath(new URL('../../node_modules', import.meta.url)), this.path('node_modules'));
    for (const name of ['backups', 'copies', ...addresses.map((_address, index) => `machine-${index + 1}`)]) {
      mkdirSync(this.path(name));
    }
  }

  get runningIds(): readonly number[] {
    return [...this.#running.keys()].sort();
  }

  path(name: string): string {
    return join(this.#folder, name);
  }

  /** Runs shell commands of a page on a machine, and returns their output. Rejects if one fails. */
  async run(script: string, machine = 1): Promise<string> {
    const local = this.#localize(script).replaceAll('zlayer-consensus', PROGRAM);
    const { stdout } = await promisify(execFile)('sh', ['-ec', local], { cwd: this.path(`machine-${machine}`) });
    return stdout;
  }

  /** Starts the program of "Starting a cluster" with this machine's `peers`, and waits until it listens. */
  async start(id: number): Promise<void> {
    const [, program = ''] = blocksOf('running', 'Starting a cluster');
    const peers = (this.peers.get(id) ?? []).map((peer) => this.#addressOf(peer));
    const configured = program
      .replace(/const peers = .*/, `const peers = ${JSON.stringify(peers)};`)
      .replace('peers[id - 1]', `'${this.#addressOf(id)}'`)
      .replace('app });', `app, ${this.extraOptions} });`);
    const cwd = this.path(`machine-${id}`);
    writeFileSync(join(cwd, 'node.mjs'), APP + this.#localize(configured));
    this.#running.set(id, new NodeProcess(this.#t, ['node.mjs'], { cwd, env: { NODE_ID: `${id}` } }));
    await until(() => this.#statusOf(id).then(Boolean, () => false), `node ${id} to listen`);
  }

  async stop(ids: readonly number[], signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await Promise.all(ids.map((id) => this.#running.get(id)?.kill(signal)));
    for (const id of ids) {
      this.#running.delete(id);
    }
  }

  /** Kills a node and gives its machine an empty disk. Its configuration stays. */
  async loseMachine(id: number): Promise<void> {
    await this.stop([id], 'SIGKILL');
    rmSync(this.path(`machine-${id}`), { recursive: true });
    mkdirSync(this.path(`machine-${id}`));
  }

  moveDataAway(id: number): void {
    const machine = this.path(`machine-${id}`);
    renameSync(join(machine, 'app'), join(mkdtempSync(join(machine, 'old-')), 'app'));
  }

  async changeAddress(id: number): Promise<void> {
    const [address = ''] = await machineAddresses(1);
    this.#addresses[id - 1] = address;
  }

  /** Makes one write through each running node. */
  async write(): Promise<void> {
    for (const id of this.runningIds) {
      this.#writeCount += 1;
      const item = this.#writeCount;
      await this.#call(id, ({ commands }) => commands.append(item));
      this.expected = [...this.expected, item];
    }
  }

  /** Waits until the running nodes are the voters of one healthy cluster, and checks the writes through each. */
  async verify(): Promise<void> {
    const ids = this.runningIds;
    const [, , , status = ''] = blocksOf('running', 'Starting a cluster');
    const check = `${status.trim().replace('10.0.0.1', `10.0.0.${ids[0]}`)} --check`;
    const hasRunningVoters = async (id: number): Promise<boolean> => {
      const { members, health } = await this.#statusOf(id);
      const voters = members.filter(({ role }) => role === 'voter').map((voter) => `${voter.id} ${voter.address}`);
      return health.ready && voters.sort().join() === ids.map((each) => `${each} ${this.#addressOf(each)}`).join();
    };
    for (const id of ids) {
      await until(() => hasRunningVoters(id), `node ${id} to be ready, with the voters ${ids.join(', ')}`);
    }
    await until(() => this.run(check).then(Boolean, () => false), 'status --check to pass');
    const statuses = await Promise.all(ids.map((id) => this.#statusOf(id)));
    assert.equal(new Set(statuses.map(({ clusterId }) => clusterId)).size, 1);
    for (const id of ids) {
      assert.deepEqual(await this.#call(id, ({ queries }) => queries.all()), this.expected, `through node ${id}`);
    }
  }

  async #call<T>(id: number, use: (app: AppClient) => Promise<T>): Promise<T> {
    const authToken = { file: this.path('token') };
    const client = new ConsensusClient({ endpoints: [this.#addressOf(id)], authToken, timeoutMs: LIMIT_MS });
    // Safe: `APP` defines these calls.
    return await use(client.app() as unknown as AppClient).finally(() => client.close());
  }

  async #statusOf(id: number): Promise<ClusterStatus> {
    const headers = { authorization: `Bearer ${readFileSync(this.path('token'), 'utf8').trim()}` };
    const response = await fetch(`http://${this.#addressOf(id)}/raft/status`, { headers });
    assert.equal(response.status, 200);
    // Safe: the node serializes this type.
    return (await response.json()) as ClusterStatus;
  }

  #addressOf(id: number): string {
    return this.#addresses[id - 1] ?? assert.fail(`there is no machine ${id}`);
  }

  #localize(text: string): string {
    return text
      .replaceAll(/10\.0\.0\.(\d):9000/g, (_address, id) => this.#addressOf(Number(id)))
      .replaceAll('> token', '> /etc/orders/token')
      .replaceAll('/etc/orders/token', this.path('token'))
      .replaceAll('/var/lib/app', 'app')
      .replaceAll(/\/(backups|copies)\//g, (_path, name) => `${this.path(name)}/`);
  }
}

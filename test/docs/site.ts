/**
 * Runs the commands of docs/operations against real processes, with one folder for each machine. Each machine keeps the
 * program and the files that earlier steps have left there.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { ClusterStatus } from 'zlayer-consensus/operations';
import { runCommand } from '../../packages/cli/test/fake-terminal.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { checkLedger, deposit, type ledgerOnTables, retryDeposits, type StateKind } from './ledger-app.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const MAIN = fileURLToPath(new URL('../../packages/cli/src/main.ts', import.meta.url));
export const PROGRAM: string = `"${process.execPath}" --conditions=zlayer-source --no-warnings "${MAIN}"`;

const LEDGER_MODULE = import.meta.resolve('./ledger-app.ts');

const callsOf = (client: ConsensusClient) => client.app<ReturnType<typeof ledgerOnTables>>();

/** A call of the command line that needs nothing from a shell. */
const PLAIN_CALL = /^zlayer-consensus [^$"'|&<>]*$/;

/** The machines are 10.0.0.1 to 10.0.0.4 in the pages, and those of a staging cluster begin at 10.1.0.1. */
const MACHINE_COUNT = 4;
const LIMIT_MS = 60_000;
const POLL_INTERVAL_MS = 200;

/** Like `until`, for a condition that calls nodes. More frequent calls would take their CPU time. */
export function poll(condition: () => boolean | Promise<boolean>, what: string = `${condition}`): Promise<void> {
  return until(async () => (await condition()) || (await setTimeout(POLL_INTERVAL_MS, false)), what);
}

/** Returns the code blocks of a section of a page in docs/operations. */
export function blocksOf(page: string, title: string): string[] {
  const sections = findSections(readRepositoryFile(`docs/operations/${page}.md`), 2);
  const section = sections.find(({ heading }) => heading === title);
  assert.ok(section !== undefined, `${page}.md has no section "${title}"`);
  return findCodeBlocks(section.text).map(({ code }) => code);
}

/** Returns the source text that defines `app` for the programs of the pages. */
export function appSource(kind: StateKind, fee = 0n): string {
  return `import { ledgerApp } from '${LEDGER_MODULE}';\nconst app = ledgerApp('${kind}', ${fee}n);\n`;
}

/** Returns loopback addresses in a form that `startNode` treats like those of other machines. */
async function machineAddresses(count: number): Promise<string[]> {
  return (await freeAddresses(count)).map((address) => address.replace(/^[^:]+/, '[::ffff:$&]'));
}

export class Site {
  /** The accounts of the acknowledged deposits that the cluster should have. A restore sets it back. */
  expected: readonly string[] = [];
  /** The option `peers` of each machine's program, as node IDs. */
  readonly peers: Map<number, readonly number[]> = new Map();
  /** Further options of every machine's `startNode`, as source text. */
  extraOptions = '';
  /** Source text that every machine's program ends with. */
  extraStatements = '';
  /** The machines that start a release which computes other balances. */
  readonly badIds: Set<number> = new Set();
  readonly #t: TestContext;
  readonly #kind: StateKind;
  readonly #folder = temporaryDirectory();
  readonly #addresses: string[];
  readonly #running = new Map<number, NodeProcess>();
  #writeCount = 0;

  static async create(t: TestContext, kind: StateKind = 'tables'): Promise<Site> {
    return new Site(t, kind, await machineAddresses(MACHINE_COUNT));
  }

  private constructor(t: TestContext, kind: StateKind, addresses: string[]) {
    this.#t = t;
    this.#kind = kind;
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

  /**
   * Runs shell commands of a page on a machine, and returns their output. Rejects with the exit `code` if one fails.
   * Plain calls run in this process, because loading the command line takes longer than most of them.
   */
  async run(script: string, machine = 1): Promise<string> {
    const cwd = this.path(`machine-${machine}`);
    const local = this.#localize(script.replaceAll('/var/lib/app', join(cwd, 'app')));
    const lines = local.trim().split('\n');
    if (!lines.every((line) => PLAIN_CALL.test(line))) {
      return (await promisify(execFile)('sh', ['-ec', local.replaceAll('zlayer-consensus', PROGRAM)], { cwd })).stdout;
    }
    let stdout = '';
    for (const line of lines) {
      const { code, output, errors } = await runCommand(line.split(' ').slice(1));
      if (code !== 0) {
        throw Object.assign(new Error(`${line}\n${output}${errors}`), { code });
      }
      stdout += output;
    }
    return stdout;
  }

  /** Starts the program of "Starting a cluster" with this machine's `peers`. */
  launch(id: number): NodeProcess {
    const [, program = ''] = blocksOf('running', 'Starting a cluster');
    const peers = (this.peers.get(id) ?? []).map((peer) => this.addressOf(peer));
    const configured = program
      .replace(/const peers = .*/, `const peers = ${JSON.stringify(peers)};`)
      .replace('peers[id - 1]', `'${this.addressOf(id)}'`)
      .replace('app });', `app, ${this.extraOptions} });`);
    const cwd = this.path(`machine-${id}`);
    const app = appSource(this.#kind, this.badIds.has(id) ? 1n : 0n);
    writeFileSync(join(cwd, 'node.mjs'), app + this.#localize(configured + this.extraStatements));
    const node = new NodeProcess(this.#t, ['node.mjs'], { cwd, env: { NODE_ID: `${id}` } });
    this.#running.set(id, node);
    return node;
  }

  /** Launches a node, and waits until it listens. */
  async start(id: number): Promise<void> {
    const node = this.launch(id);
    await poll(() => {
      assert.equal(node.child.exitCode, null, node.stderr);
      return this.statusOf(id).then(Boolean, () => false);
    }, `node ${id} to listen`);
  }

  processOf(id: number): NodeProcess {
    return this.#running.get(id) ?? assert.fail(`node ${id} is not running`);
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

  /** Copies a node's directory as a snapshot of its volume would: at one moment, and with no warning to the node. */
  async snapshotVolume(id: number, target: string): Promise<void> {
    const { child } = this.processOf(id);
    child.kill('SIGSTOP');
    await promisify(execFile)('cp', ['-a', this.path(`machine-${id}/app`), target]);
    child.kill('SIGCONT');
  }

  async changeAddress(id: number): Promise<void> {
    const [address = ''] = await machineAddresses(1);
    this.#addresses[id - 1] = address;
  }

  /** Retries earlier writes through each of these nodes, and then makes a new one. */
  async write(ids: readonly number[] = this.runningIds): Promise<void> {
    for (const id of ids) {
      // A site that begins with the data of another must not repeat its keys.
      this.#writeCount = Math.max(this.#writeCount, this.expected.length) + 1;
      const name = `user-${this.#writeCount}`;
      await this.call(id, async (ledger) => {
        await retryDeposits(ledger, this.expected);
        await deposit(ledger, name, this.expected.length + 1);
      });
      this.expected = [...this.expected, name];
    }
  }

  /** Waits until a node has a health reason whose `CODE: message` matches. */
  async untilReports(id: number, pattern: RegExp): Promise<void> {
    await poll(async () => {
      const { health } = await this.statusOf(id);
      return health.reasons.some(({ code, message }) => pattern.test(`${code}: ${message}`));
    }, `node ${id} to report ${pattern}`);
  }

  /** Waits until the running nodes are the voters of one healthy cluster, and checks the writes through each. */
  async verify(): Promise<void> {
    const ids = this.runningIds;
    const [, , , status = ''] = blocksOf('running', 'Starting a cluster');
    const check = `${status.trim().replace('10.0.0.1', `10.0.0.${ids[0]}`)} --check`;
    const hasRunningVoters = async (id: number): Promise<boolean> => {
      const { members, health } = await this.statusOf(id);
      const voters = members.filter(({ role }) => role === 'voter').map((voter) => `${voter.id} ${voter.address}`);
      return health.ready && voters.sort().join() === ids.map((each) => `${each} ${this.addressOf(each)}`).join();
    };
    for (const id of ids) {
      await poll(() => hasRunningVoters(id), `node ${id} to be ready, with the voters ${ids.join(', ')}`);
    }
    await poll(() => this.run(check).then(Boolean, () => false), 'status --check to pass');
    const statuses = await Promise.all(ids.map((id) => this.statusOf(id)));
    assert.equal(new Set(statuses.map(({ clusterId }) => clusterId)).size, 1);
    for (const id of ids) {
      await this.checkData(id);
    }
  }

  /** Checks the rows and the index of this node's own replica. */
  async checkData(id: number): Promise<void> {
    const indexes = await Promise.all(this.runningIds.map(async (each) => (await this.statusOf(each)).appliedIndex));
    await poll(async () => (await this.statusOf(id)).appliedIndex >= Math.max(...indexes), `node ${id} to catch up`);
    await this.call(id, async (ledger) => {
      // This comes first, because a client goes on to the leader once it has learned of it.
      const statement = () => ledger.queries.statement(undefined, { consistency: 'stale' });
      await checkLedger({ commands: ledger.commands, queries: { statement } }, this.expected);
      await checkLedger(ledger, this.expected);
    });
  }

  async call<T>(id: number, use: (ledger: ReturnType<typeof callsOf>) => Promise<T>): Promise<T> {
    const authToken = { file: this.path('token') };
    const client = new ConsensusClient({ endpoints: [this.addressOf(id)], authToken, timeoutMs: LIMIT_MS });
    return await use(callsOf(client)).finally(() => client.close());
  }

  /** The first token of the nodes' file. */
  get token(): string {
    return readFileSync(this.path('token'), 'utf8').split('\n')[0] ?? '';
  }

  async statusOf(id: number, token: string = this.token): Promise<ClusterStatus> {
    const headers = { authorization: `Bearer ${token}` };
    const response = await fetch(`http://${this.addressOf(id)}/raft/status`, { headers });
    assert.equal(response.status, 200);
    // Safe: the node serializes this type.
    return (await response.json()) as ClusterStatus;
  }

  addressOf(id: number): string {
    return this.#addresses[id - 1] ?? assert.fail(`there is no machine ${id}`);
  }

  #localize(text: string): string {
    return text
      .replaceAll(/10\.[01]\.0\.(\d):9000/g, (_address, id) => this.addressOf(Number(id)))
      .replaceAll(/(>|--token-file) token/g, '$1 /etc/orders/token')
      .replaceAll('/etc/orders/token', this.path('token'))
      .replaceAll('/var/lib/app', 'app')
      .replaceAll(/\/(backups|copies)\//g, (_path, name) => `${this.path(name)}/`);
  }
}

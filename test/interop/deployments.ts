/** The ways to run an application of applications.ts: on a file, through HAProxy, or with a node in each process. */
import assert from 'node:assert/strict';
import { type ChildProcess, fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ConsensusClient } from 'zlayer-consensus/client';
import { findCodeBlocks, readRepositoryFile } from '../docs/markdown.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { until } from '../support/until.ts';
import { run } from './tools.ts';

export interface Project {
  readonly folder: string;
  /** An empty folder for the data and the logs of one run. */
  readonly state: string;
  readonly env: NodeJS.ProcessEnv;
}

export interface Tally {
  /** The keys of the writes that succeeded. */
  readonly acknowledged: string[];
  readonly errors: string[];
}

const TOKENS = { PEER: 'the-token-of-the-nodes', WRITE: 'the-token-of-writers', MIGRATION: 'the-token-of-migrations' };
const NODES = [0, 1, 2];
/** `until` alone would poll often enough to slow down the nodes. */
const POLL_INTERVAL_MS = 200;

async function end(child: ChildProcess | undefined, signal: NodeJS.Signals): Promise<void> {
  if (child?.kill(signal)) {
    await once(child, 'exit');
  }
}

/** Resolves with the keys in the next message `done` of a process of fixtures/driver.mjs. */
function whenDone(child: ChildProcess): Promise<string[]> {
  const { promise, resolve, reject } = Promise.withResolvers<string[]>();
  const onExit = (): void => reject(new Error('the application has exited'));
  const onMessage = ({ type, keys }: { readonly type: string; readonly keys: string[] }): void =>
    type === 'done' ? resolve(keys) : undefined;
  child.on('message', onMessage).on('exit', onExit);
  return promise.finally(() => child.off('message', onMessage).off('exit', onExit));
}

function ask(child: ChildProcess, command: 'stop' | 'list'): Promise<string[]> {
  child.send(command);
  return whenDone(child);
}

/** Makes a node the leader, so that its death hits both the cluster and the clients of that node. */
async function lead(endpoints: readonly string[], at: number): Promise<void> {
  const client = new ConsensusClient({ endpoints, authToken: TOKENS.PEER });
  try {
    if ((await client.status()).leader?.id !== at + 1) {
      await client.transferLeadership(at + 1);
    }
  } finally {
    await client.close();
  }
}

async function isReady(address: string | undefined): Promise<boolean> {
  await sleep(POLL_INTERVAL_MS);
  return (await fetch(`http://${address}/readyz`).catch(() => null))?.ok === true;
}

export abstract class Deployment {
  protected readonly project: Project;
  protected readonly workers: ChildProcess[] = [];
  protected schema = 0;
  #tally: Tally = { acknowledged: [], errors: [] };

  constructor(project: Project) {
    this.project = project;
  }

  /** Migrates to a schema, and replaces the application's processes. */
  abstract deploy(schema: number): Promise<void>;
  abstract restartAll(): Promise<void>;
  abstract killLeader(): Promise<void>;

  startWork(): Tally {
    this.#tally = { acknowledged: [], errors: [] };
    for (const worker of this.workers) {
      worker.send('start');
    }
    return this.#tally;
  }

  async stopWork(): Promise<void> {
    await Promise.all(this.workers.map((worker) => ask(worker, 'stop')));
  }

  assertRunning(): void {
    assert.ok(
      this.workers.every(({ connected }) => connected),
      'the application has exited',
    );
  }

  list(): Promise<string[]> {
    return ask(this.workers[0] ?? assert.fail(), 'list');
  }

  async stop(): Promise<void> {
    await this.endWorkers('SIGKILL');
  }

  protected async endWorkers(signal: NodeJS.Signals): Promise<void> {
    await Promise.all(this.workers.splice(0).map((worker) => end(worker, signal)));
  }

  protected migrate(env: NodeJS.ProcessEnv): Promise<void> {
    return run([process.execPath, 'driver.mjs', 'migrate'], { cwd: this.project.folder, env: this.#envWith(env) });
  }

  protected async startWorker(at: number, env: NodeJS.ProcessEnv): Promise<ChildProcess> {
    const worker = fork('driver.mjs', ['work'], { cwd: this.project.folder, env: this.#envWith(env), execArgv: [] });
    this.workers[at] = worker;
    worker.on('message', ({ type, key, error }: Readonly<Record<'type' | 'key' | 'error', string>>) => {
      if (type === 'acknowledged') {
        this.#tally.acknowledged.push(key);
      } else if (type === 'failed') {
        this.#tally.errors.push(error);
      }
    });
    await whenDone(worker);
    return worker;
  }

  #envWith(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
    return { ...process.env, ...this.project.env, STATE: this.project.state, SCHEMA: `${this.schema}`, ...env };
  }
}

/** The control: one process, as these drivers need on a file. */
export class OnFile extends Deployment {
  async deploy(schema: number): Promise<void> {
    await this.endWorkers('SIGKILL');
    this.schema = schema;
    const env = { DATABASE_URL: `file:${join(this.project.state, 'plain.db')}` };
    await this.migrate(env);
    await this.startWorker(0, env);
  }

  restartAll(): never {
    assert.fail('a file has no nodes');
  }

  killLeader(): never {
    assert.fail('a file has no nodes');
  }
}

/** Two processes of the application, and three of `zlayer-sqlite serve` behind the HAProxy of the guide. */
export class Served extends Deployment {
  readonly #program: string;
  readonly #nodes: ChildProcess[] = [];
  #balancer: ChildProcess | undefined;
  #addresses = { peers: [''], sql: [''], probes: [''], front: '', statistics: '' };

  /** `server` is a project that has zlayer-sqlite installed. */
  constructor(project: Project, server: string) {
    super(project);
    this.#program = join(server, 'node_modules/.bin/zlayer-sqlite');
  }

  async deploy(schema: number): Promise<void> {
    await (this.schema === 0 ? this.#start() : this.endWorkers('SIGKILL'));
    this.schema = schema;
    await this.migrate(this.#envFor(TOKENS.MIGRATION));
    // A development server has one client for its push and for its requests.
    const env = this.#envFor(this.project.env['PUSH'] === undefined ? TOKENS.WRITE : TOKENS.MIGRATION);
    await Promise.all([0, 1].map((at) => this.startWorker(at, env)));
  }

  async restartAll(): Promise<void> {
    // Beginning with the node in use makes the clients move more than once.
    const first = await this.#nodeInUse();
    for (const at of NODES.map((offset) => (first + offset) % NODES.length)) {
      await this.#restart(at, 'SIGTERM');
    }
  }

  async killLeader(): Promise<void> {
    const at = await this.#nodeInUse();
    await lead(this.#addresses.peers, at);
    await this.#restart(at, 'SIGKILL');
  }

  /** A new process, because the others may have lost their connection permanently. */
  override async list(): Promise<string[]> {
    await this.endWorkers('SIGKILL');
    await this.startWorker(0, this.#envFor(TOKENS.WRITE));
    return await super.list();
  }

  override async stop(): Promise<void> {
    await Promise.all([super.stop(), ...[...this.#nodes, this.#balancer].map((child) => end(child, 'SIGKILL'))]);
  }

  #envFor(token: string): NodeJS.ProcessEnv {
    return { DATABASE_URL: `http://${this.#addresses.front}`, DATABASE_TOKEN: token };
  }

  async #start(): Promise<void> {
    const [front = '', statistics = '', ...all] = await freeAddresses(11);
    const [peers, sql, probes] = [all.slice(0, 3), all.slice(3, 6), all.slice(6)];
    this.#addresses = { peers, sql, probes, front, statistics };
    const blocks = findCodeBlocks(readRepositoryFile('docs/guide/sqlite-remote.md'));
    const documented = blocks.find(({ code }) => code.startsWith('listen sql'))?.code ?? assert.fail('no HAProxy');
    const config = documented
      .replace('bind :8080', `bind ${front}`)
      .replace(/10\.0\.0\.(\d):8080/g, (_, id) => `${sql[id - 1]} port ${probes[id - 1]?.split(':')[1]}`);
    const timeouts = ['client', 'server', 'connect'].map((name) => `  timeout ${name} 1m\n`).join('');
    const path = join(this.project.state, 'haproxy.cfg');
    writeFileSync(path, `${config}\nlisten statistics\n  bind ${statistics}\n  mode http\n  stats uri /\n${timeouts}`);
    for (const at of NODES) {
      this.#startNode(at);
    }
    await until(async () => (await Promise.all(probes.map(isReady))).every(Boolean), 'the nodes');
    this.#balancer = spawn('haproxy', ['-q', '-db', '-f', path], { stdio: 'inherit' });
    await this.#untilAllAreUp();
  }

  #startNode(at: number): void {
    const { peers, sql, probes } = this.#addresses;
    const variables = {
      ...Object.fromEntries(Object.entries(TOKENS).map(([name, token]) => [`${name}_TOKEN`, token])),
      ID: `${at + 1}`,
      DIRECTORY: join(this.project.state, `node-${at + 1}`),
      ADDRESS: peers[at],
      PEERS: peers.join(),
      SQL_ADDRESS: sql[at],
      OPERATIONS_ADDRESS: probes[at],
    };
    const env = Object.fromEntries(Object.entries(variables).map(([name, value]) => [`ZLAYER_SQLITE_${name}`, value]));
    const log = openSync(join(this.project.state, `node-${at + 1}.log`), 'a');
    this.#nodes[at] = spawn(process.execPath, [this.#program, 'serve'], { env, stdio: ['ignore', log, log] });
  }

  async #restart(at: number, signal: NodeJS.Signals): Promise<void> {
    await end(this.#nodes[at], signal);
    await until(async () => (await this.#servers())[at]?.['status']?.startsWith('DOWN') === true, 'a failed probe');
    this.#startNode(at);
    await this.#untilAllAreUp();
  }

  #untilAllAreUp(): Promise<void> {
    const isUp = ({ status }: Record<string, string | undefined>): boolean => status === 'UP';
    return until(async () => (await this.#servers()).filter(isUp).length === NODES.length, 'the balancer');
  }

  async #nodeInUse(): Promise<number> {
    const counts = (await this.#servers()).map(({ scur }) => Number(scur));
    return counts.indexOf(Math.max(...counts));
  }

  /** HAProxy's statistics of each node; none until it has started. */
  async #servers(): Promise<Record<string, string | undefined>[]> {
    await sleep(POLL_INTERVAL_MS);
    const response = await fetch(`http://${this.#addresses.statistics}/;csv`).catch(() => null);
    const [names = [], ...rows] = ((await response?.text()) ?? '').split('\n').map((line) => line.split(','));
    const servers = rows.filter(([, name]) => name?.startsWith('db'));
    return servers.map((row) => Object.fromEntries(names.map((name, column) => [name, row[column]])));
  }
}

/** Three processes of the application, each with a node. They migrate when they start. */
export class Embedded extends Deployment {
  #peers: readonly string[] = [];

  async deploy(schema: number): Promise<void> {
    this.#peers = this.schema === 0 ? await freeAddresses(NODES.length) : this.#peers;
    await this.endWorkers('SIGTERM');
    this.schema = schema;
    await Promise.all(NODES.map((at) => this.#start(at)));
  }

  async restartAll(): Promise<void> {
    for (const at of NODES) {
      await ask(this.workers[at] ?? assert.fail(), 'stop');
      await this.#restart(at, 'SIGTERM');
    }
  }

  async killLeader(): Promise<void> {
    await lead(this.#peers, 0);
    await this.#restart(0, 'SIGKILL');
  }

  async #restart(at: number, signal: NodeJS.Signals): Promise<void> {
    await end(this.workers[at], signal);
    (await this.#start(at)).send('start');
    await until(() => isReady(this.#peers[at]), 'the node');
  }

  #start(at: number): Promise<ChildProcess> {
    const [peers, directory] = [this.#peers, join(this.project.state, `node-${at + 1}`)];
    const options = { id: at + 1, address: peers[at], peers, directory, authToken: TOKENS.PEER };
    return this.startWorker(at, { DATABASE_OPTIONS: JSON.stringify(options) });
  }
}

/** Processes of `fixtures/upgrade-node.mjs` from two releases, under a load whose outcomes are recorded. */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { inspectStorage } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { Ledger } from '../../tools/chaos/lifecycle/ledger.ts';
import { eventually } from '../../tools/chaos/support/failure.ts';
import { formatOf } from '../golden/releases.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess, type NodeProcessOptions } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type Write, writeOf } from './upgrade-writes.ts';

export type Release = 'previous' | 'current';

export const PROGRAM = 'upgrade-node.mjs';
export const TABLES_MODULE = 'upgrade-tables.mjs';
export const LOCKS_PROGRAM = 'upgrade-locks.mjs';
/** The reports of a wrong state. The leader may log a difference ten seconds late, so those of added nodes do not count. */
export const ALARM: RegExp =
  /^(?!.* is over$).*(DIVERGED|DIFFER|REPAIRED|CHECKSUMS_FAIL|REPORTS_FAIL|FATAL| differs |damaged|corrupt|must be replaced|[123] do not all have).*$/m;
const { UPGRADE_HOST = '127.0.0.1', UPGRADE_LOGS } = process.env;
const TOKEN = 'token-of-the-upgrade-test';
const NODES_MAX = 20;
/** The files of a state in LMDB or SQLite. */
const STATE_FILE = /^(state|db|db-.*)$/;
const CLIENT_COUNT = 3;
const PAUSE_MS = 50;
const POLL_MS = 200;
const TIMEOUT_MS = 120_000;

/** Repeats `attempt` until it succeeds. */
export function retry<T>(attempt: () => Promise<T> | T): Promise<T> {
  return eventually(attempt, TIMEOUT_MS, POLL_MS);
}

function stateFilesIn(directory: string): string[] {
  return readdirSync(directory).filter((name) => STATE_FILE.test(name));
}

function copyState(from: string, to: string): void {
  mkdirSync(to, { recursive: true });
  for (const name of stateFilesIn(from)) {
    cpSync(join(from, name), join(to, name), { recursive: true });
  }
}

interface Response {
  readonly result?: unknown;
  readonly error?: { readonly message: string; readonly code?: string; readonly retry?: string };
}

export class Member extends NodeProcess {
  readonly #calls = new Map<number, (response: Response) => void>();
  #callCount = 0;

  constructor(t: TestContext, program: string | URL, settings: object, options: NodeProcessOptions) {
    super(t, [program, JSON.stringify(settings)], options);
    this.child.on('message', (message) => this.#calls.get(Object(message).id)?.(Object(message)));
    void this.exit.then(() => {
      for (const respond of this.#calls.values()) {
        respond({ error: { message: `the process has exited: ${this.stderr}` } });
      }
    });
  }

  get output(): string {
    return this.stdout + this.stderr;
  }

  /** Calls a method of the program. The caller knows the type of the result. */
  async call<Result = unknown>(method: string, argument?: unknown): Promise<Result> {
    assert.ok(this.child.connected, `the process has exited: ${this.stderr}`);
    this.#callCount += 1;
    const id = this.#callCount;
    // `exit` reports a channel that has closed.
    this.child.send({ id, method, argument }, () => undefined);
    const { result, error } = await new Promise<Response>((respond) => this.#calls.set(id, respond));
    this.#calls.delete(id);
    if (error !== undefined) {
      throw Object.assign(new Error(`${method} failed: ${error.message}`), { code: error.code, retry: error.retry });
    }
    // Safe: see above.
    return result as Result;
  }

  status(): Promise<{ nodeId: number; isReady: boolean; isLeader: boolean; reasons: string }> {
    return this.call('status');
  }
}

export class Cluster {
  readonly folder: string = temporaryDirectory();
  readonly ledger: Ledger = new Ledger();
  /** The members that get writes. */
  readonly serving: Map<number, Member> = new Map();
  /** Every process so far. */
  readonly history: { readonly id: number; readonly release: Release; readonly member: Member }[] = [];
  /** The result of each acknowledged write, by its ID. */
  readonly results: Map<number, unknown> = new Map();
  /** The IDs of the writes that have failed, and may have been applied. */
  readonly failed: Set<number> = new Set();
  /** The number of writes that have begun, which is the ID of the next. */
  writeCount = 0;
  /** If true, the nodes that start from now on build no snapshot unless they must. */
  keepsLog = false;
  /** The application of the nodes that start from now on. Only declared tables have several versions. */
  app: { readonly appVersion?: number; readonly keyRetentionMs?: number } = {};
  /** If false, the load omits its idempotency keys. */
  sendsKeys = true;
  /** A process that gets writes like a member, and passes them to a client of the library. */
  #client: Member | null = null;
  /** Since the last `takeTally`. `gapMs` is the longest time without an acknowledged write. */
  #tally = { acknowledged: 0, failed: [] as string[], gapMs: 0 };
  #acknowledgedAtMs = 0;
  readonly #t: TestContext;
  readonly #product: string;
  readonly #projects: Readonly<Record<Release, string>>;
  #addresses: readonly string[] = [];

  constructor(t: TestContext, product: string, projects: Readonly<Record<Release, string>>) {
    this.#t = t;
    this.#product = product;
    this.#projects = projects;
    t.after(() => this.#saveLogs());
  }

  /** Starts nodes 1 to 3, and the load, which runs until the test ends. */
  async form(releases: readonly Release[] = ['previous', 'previous', 'previous']): Promise<void> {
    this.#addresses = (await freeAddresses(2 * NODES_MAX)).map((each) => each.replace('127.0.0.1', UPGRADE_HOST));
    await Promise.all(releases.map((release, position) => this.start(position + 1, release)));
    this.#acknowledgedAtMs = performance.now();
    for (let client = 0; client < CLIENT_COUNT; client += 1) {
      void this.#keepWriting();
    }
  }

  /** Starts clients of the previous release that hold locks, and resolves when they do. */
  async holdLocks(): Promise<Member> {
    const clients = new Member(this.#t, LOCKS_PROGRAM, this.#access, this.#in('previous'));
    await clients.whenPrinted(/^started$/m);
    return clients;
  }

  /** Lets a client of this release make a share of the writes, in place of the earlier client. */
  async useClient(release: Release): Promise<void> {
    const settings = { ...this.#access, product: this.#product, isClient: true };
    const client = new Member(this.#t, PROGRAM, settings, this.#in(release));
    await client.whenPrinted(/^started$/m);
    const earlier = this.#client;
    this.#client = client;
    await earlier?.kill('SIGTERM');
  }

  /** Has a line for each attempt of an effect. */
  get effectsFile(): string {
    return join(this.folder, 'effects');
  }

  /** The output of all processes. */
  get output(): string {
    return this.history.map(({ member }) => member.output).join('');
  }

  /** The distinct cluster versions that the serving nodes have stored. */
  get versions(): unknown[] {
    return [...new Set(this.serving.keys().map((id) => formatOf(this.directoryOf(id))))];
  }

  addressOf(id: number): string {
    return this.#addresses[id - 1] ?? assert.fail(`no address for node ${id}`);
  }

  directoryOf(id: number): string {
    return join(this.folder, `node-${id}`);
  }

  /** Returns the last index of a stopped node's log, and the last one that a snapshot covers. */
  async logOf(id: number): Promise<{ lastIndex: number; coveredIndex: number }> {
    const { log, snapshots } = await inspectStorage({ directory: this.directoryOf(id), openStateReader });
    const snapshotIndex = snapshots[0]?.snapshot.meta.lastLogId.index ?? 0;
    return { lastIndex: log.lastLogId.index, coveredIndex: Math.max(snapshotIndex, log.lastPurged.index) };
  }

  /** Copies a stopped node's state on disk, if it has one. */
  saveState(id: number): void {
    copyState(this.directoryOf(id), `${this.directoryOf(id)}-state`);
  }

  /** Puts that copy back. After `kill -9` alone, a state on disk has almost all entries, and so replays none. */
  revertState(id: number): void {
    const directory = this.directoryOf(id);
    for (const name of stateFilesIn(directory)) {
      rmSync(join(directory, name), { recursive: true });
    }
    copyState(`${directory}-state`, directory);
  }

  member(id: number): Member {
    return this.history.findLast((each) => each.id === id)?.member ?? assert.fail(`node ${id} was never started`);
  }

  /** Starts a process, and does not wait for it. IDs above 3 join the cluster. */
  launch(id: number, release: Release, settings: object = {}): Member {
    const allSettings = {
      ...{ ...this.#access, product: this.#product, store: join(this.folder, 'store'), ...this.app },
      ...{ effectsFile: this.effectsFile, keepsLog: this.keepsLog, sqlAddress: this.addressOf(NODES_MAX + id) },
      ...{ id, address: this.addressOf(id), directory: this.directoryOf(id), join: id > 3, ...settings },
    };
    const member = new Member(this.#t, PROGRAM, allSettings, this.#in(release));
    this.history.push({ id, release, member });
    return member;
  }

  /** Resolves when the node is ready, which is when the next one may be stopped. */
  async start(id: number, release: Release, settings: object = {}): Promise<Member> {
    const member = this.launch(id, release, settings);
    await member.whenPrinted(/^started$/m);
    await retry(async () => assert.ok((await member.status()).isReady, `node ${id} is not ready`));
    this.serving.set(id, member);
    return member;
  }

  async stop(id: number, signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    this.serving.delete(id);
    const member = this.member(id);
    // After a shutdown, `stopOnSignals` lets the signal end the process.
    assert.deepEqual(await member.kill(signal), [null, signal], `node ${id} did not stop cleanly: ${member.output}`);
  }

  async replace(id: number, release: Release): Promise<void> {
    await this.stop(id);
    await this.start(id, release);
  }

  /** For groups, this concerns only the catalogue. */
  async makeLeader(id: number): Promise<void> {
    await retry(async () => {
      const { nodeId, isLeader } = await this.member(id).status();
      if (!isLeader) {
        await this.member(id).call('lead', nodeId);
        assert.fail(`node ${id} does not lead`);
      }
    });
  }

  /** Waits for some more writes, and checks that each serving node has all that were acknowledged, and each once. */
  async check(): Promise<void> {
    const wanted = this.#tally.acknowledged + 30;
    await retry(() => assert.ok(this.#tally.acknowledged >= wanted, 'writes do not succeed'));
    for (const [id, member] of this.serving) {
      const asOfMs = Date.now();
      this.ledger.check(`node ${id}`, await member.call('list'), asOfMs);
    }
  }

  /** Repeats the writes with a key, each through another process. Those that have failed must succeed now. */
  async repeatKeyed(): Promise<number> {
    const ids = [...this.results.keys(), ...this.failed].filter((id) => writeOf(id).isKeyed);
    const pending = ids.values();
    const work = async (): Promise<void> => {
      for (const id of pending) {
        // The command that throws has no key, and would run again.
        const result = await this.#write({ ...writeOf(id), throwsFirst: false }, 1);
        const hadFailed = this.failed.delete(id);
        if (hadFailed) {
          this.ledger.end(id, 'ok');
        } else {
          assert.deepEqual(result, this.results.get(id), `write ${id} has another result`);
        }
      }
    };
    await Promise.all(Array.from({ length: 20 }, work));
    return ids.length;
  }

  /** Returns the outcomes of the writes since the last call. */
  takeTally(): { acknowledged: number; failed: readonly string[]; gapMs: number } {
    const tally = this.#tally;
    this.#tally = { acknowledged: 0, failed: [], gapMs: 0 };
    return tally;
  }

  get #access(): object {
    return { peers: this.#addresses.slice(0, 3), authToken: TOKEN };
  }

  #in(release: Release): NodeProcessOptions {
    return { command: [process.execPath], cwd: this.#projects[release] };
  }

  #saveLogs(): void {
    if (UPGRADE_LOGS !== undefined) {
      mkdirSync(UPGRADE_LOGS, { recursive: true });
      for (const [number, { id, release, member }] of this.history.entries()) {
        writeFileSync(join(UPGRADE_LOGS, `${this.#t.name}-${number}-node-${id}-${release}.log`), member.output);
      }
    }
  }

  async #keepWriting(): Promise<void> {
    while (!this.#t.signal.aborted) {
      const id = this.ledger.begin();
      this.writeCount = id + 1;
      try {
        const write = writeOf(id);
        this.results.set(id, await this.#write({ ...write, isKeyed: write.isKeyed && this.sendsKeys }));
        this.ledger.end(id, 'ok');
        this.#tally.acknowledged += 1;
        this.#tally.gapMs = Math.max(this.#tally.gapMs, performance.now() - this.#acknowledgedAtMs);
        this.#acknowledgedAtMs = performance.now();
      } catch (error) {
        this.failed.add(id);
        this.#tally.failed.push(Object(error).message);
      }
      await delay(PAUSE_MS);
    }
  }

  /** Retries only safe errors, on the next node, so the ledger shows one whose write was applied. */
  async #write(write: Write, firstAttempt = 0): Promise<unknown> {
    // Every third write has a key, so the ID itself would send all of those to one of three nodes.
    const turn = write.id + Math.floor(write.id / 12);
    for (let attempt = firstAttempt; ; attempt += 1) {
      const members = [...this.serving.values(), this.#client].filter((each) => each !== null);
      const member = members[(turn + attempt) % members.length];
      if (member === undefined) {
        await delay(PAUSE_MS, undefined, { signal: this.#t.signal });
        continue;
      }
      try {
        return await member.call('write', write);
      } catch (error) {
        if (Object(error).retry !== 'safe') {
          throw error;
        }
        await delay(PAUSE_MS);
      }
    }
  }
}

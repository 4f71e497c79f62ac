/** Processes of `fixtures/upgrade-node.mjs` from two releases, under a load whose outcomes are recorded. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { Ledger } from '../../tools/chaos/lifecycle/ledger.ts';
import { eventually } from '../../tools/chaos/support/failure.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess, type NodeProcessOptions } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

export type Release = 'previous' | 'current';

export const PROGRAM = 'upgrade-node.mjs';
export const LOCKS_PROGRAM = 'upgrade-locks.mjs';
const CLIENT_COUNT = 3;
const PAUSE_MS = 50;
const POLL_MS = 200;
const TIMEOUT_MS = 120_000;

/** Repeats `attempt` until it succeeds. */
export function retry<T>(attempt: () => Promise<T> | T): Promise<T> {
  return eventually(attempt, TIMEOUT_MS, POLL_MS);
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
  }

  /** Starts nodes 1 to 3 from the previous release, and the load, which runs until the test ends. */
  async form(): Promise<void> {
    this.#addresses = await freeAddresses(20);
    await Promise.all([1, 2, 3].map((id) => this.start(id, 'previous')));
    this.#acknowledgedAtMs = performance.now();
    for (let client = 0; client < CLIENT_COUNT; client += 1) {
      void this.#keepWriting();
    }
  }

  /** Starts clients of the previous release that hold locks, and resolves when they do. */
  async holdLocks(): Promise<Member> {
    const clients = new Member(this.#t, LOCKS_PROGRAM, { peers: this.#addresses.slice(0, 3) }, this.#in('previous'));
    await clients.whenPrinted(/^started$/m);
    return clients;
  }

  /** The output of all processes. */
  get output(): string {
    return this.history.map(({ member }) => member.output).join('');
  }

  addressOf(id: number): string {
    return this.#addresses[id - 1] ?? assert.fail(`no address for node ${id}`);
  }

  directoryOf(id: number): string {
    return join(this.folder, `node-${id}`);
  }

  member(id: number): Member {
    return this.history.findLast((each) => each.id === id)?.member ?? assert.fail(`node ${id} was never started`);
  }

  /** Starts a process, and does not wait for it. IDs above 3 join the cluster. */
  launch(id: number, release: Release, settings: object = {}): Member {
    const allSettings = {
      ...{ product: this.#product, store: join(this.folder, 'store'), peers: this.#addresses.slice(0, 3) },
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

  async replace(id: number, release: Release, settings: object = {}): Promise<void> {
    await this.stop(id);
    await this.start(id, release, settings);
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

  /** Returns the outcomes of the writes since the last call. */
  takeTally(): { acknowledged: number; failed: readonly string[]; gapMs: number } {
    const tally = this.#tally;
    this.#tally = { acknowledged: 0, failed: [], gapMs: 0 };
    return tally;
  }

  #in(release: Release): NodeProcessOptions {
    return { command: [process.execPath], cwd: this.#projects[release] };
  }

  async #keepWriting(): Promise<void> {
    while (!this.#t.signal.aborted) {
      const id = this.ledger.begin();
      try {
        await this.#write(id);
        this.ledger.end(id, 'ok');
        this.#tally.acknowledged += 1;
        this.#tally.gapMs = Math.max(this.#tally.gapMs, performance.now() - this.#acknowledgedAtMs);
        this.#acknowledgedAtMs = performance.now();
      } catch (error) {
        this.#tally.failed.push(Object(error).message);
      }
      await delay(PAUSE_MS);
    }
  }

  /** Retries only safe errors, on the next node, so the ledger shows one whose write was applied. */
  async #write(id: number): Promise<void> {
    for (let attempt = 0; ; attempt += 1) {
      const members = [...this.serving.values()];
      try {
        return await (members[(id + attempt) % members.length] ?? assert.fail('no node serves')).call('write', id);
      } catch (error) {
        if (Object(error).retry !== 'safe') {
          throw error;
        }
        await delay(PAUSE_MS);
      }
    }
  }
}

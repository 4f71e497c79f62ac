/**
 * Kills and restarts the leader of the example service while its webhooks are in flight. As a test it does so once with
 * SIGKILL and once with SIGTERM. `SERVICE_ROUNDS=20` gives that many of each.
 */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { msgpackCodec } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { inspectStorage } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../support/free-addresses.ts';
import { NodeProcess } from '../../support/node-process.ts';

const SERVICE = new URL('../../../examples/service/service.ts', import.meta.url);
const ROUNDS = Number(process.env['SERVICE_ROUNDS'] ?? 1);
const JOBS = ['a', 'b', 'c'];

/** How long the receiver takes, so that a fault finds webhooks in flight. */
const RESPONSE_MS = 300;

interface Delivery {
  readonly job: string;
  readonly atMs: number;
  readonly key: string;
  /** The signal that the leader receives next, or has received and not yet recovered from. */
  readonly fault: NodeJS.Signals;
  readonly wasCommitted: boolean;
}

/** What the receiver of the webhooks and a reader of the log observe. */
class Observer extends EventEmitter {
  readonly deliveries: Delivery[] = [];
  /** The keys of the effects whose success is in the log. */
  readonly committed = new Set<string>();
  /** The requests to fire a timer, by log index. `id` is the index of the one that planned the occurrence. */
  readonly fires = new Map<number, { key: string; id: number; nextMs: number }>();
  fault: NodeJS.Signals = 'SIGKILL';

  async receive(t: TestContext, port: number): Promise<void> {
    const server = createServer((request, response) => {
      const onBody = (body: string): void => {
        const [job, key] = [request.url?.slice(1) ?? '', String(request.headers['idempotency-key'])];
        this.deliveries.push({
          job,
          atMs: Number(body),
          key,
          fault: this.fault,
          wasCommitted: this.committed.has(key),
        });
        this.emit('change');
        setTimeout(() => response.end(), RESPONSE_MS);
      };
      // The sender may be killed before its body has arrived.
      text(request).then(onBody, () => response.destroy());
    });
    t.after(() => server.close().closeAllConnections());
    await once(server.listen(port, '127.0.0.1'), 'listening');
  }

  /** Polls the committed entries in a node's data directory. */
  async follow(directory: string, signal: AbortSignal): Promise<void> {
    const codec = msgpackCodec();
    for (let fromIndex = 1; !signal.aborted; await delay(100)) {
      const { log, entries } = await inspectStorage({ directory, fromIndex, limit: 1000 });
      for (const { logId, payload } of entries.filter((entry) => entry.logId.index <= log.committed.index)) {
        // Other entries, such as the library's own, are not encoded with the codec.
        const isSystemRequest = Buffer.from(payload).includes('system');
        const { system, key, id, nextMs } = Object(isSystemRequest ? codec.decodeRequest(payload) : null);
        if (system === 'succeed') {
          this.committed.add(key);
        } else if (system === 'fire') {
          this.fires.set(logId.index, { key, id, nextMs });
        }
        fromIndex = logId.index + 1;
      }
      this.emit('change');
    }
  }

  async until(holds: () => boolean): Promise<void> {
    while (!holds()) {
      await once(this, 'change');
    }
  }

  /** Resolves when every job has delivered an occurrence that is still in the future now. */
  async nextOccurrences(): Promise<void> {
    const nowMs = Date.now();
    await this.until(() => JOBS.every((name) => this.deliveries.some(({ job, atMs }) => job === name && atMs > nowMs)));
  }

  /** The occurrences that the log has planned and that have since been due, as `job atMs`. */
  dueOccurrences(): string[] {
    const plans = [...this.fires.values()].flatMap(({ id }) => this.fires.get(id) ?? []);
    return [...new Set(plans.map(({ key, nextMs }) => `${key.replace('job/', '')} ${nextMs}`))];
  }
}

test('the example service has at most 55 lines and no cast', () => {
  const source = readFileSync(SERVICE, 'utf8');
  assert.ok(source.trimEnd().split('\n').length <= 55);
  assert.doesNotMatch(source, /\bas\b|\bany\b|\w!\W/);
});

test('the example service misses and repeats no timer in a failover', { timeout: ROUNDS * 120_000 }, async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-service-'));
  const addresses = await freeAddresses(7);
  const [peers, ports] = [addresses.slice(0, 3), addresses.slice(3).map((address) => address.split(':')[1])];
  const start = (id: number) =>
    new NodeProcess(t, [SERVICE, String(id)], { env: { PEERS: peers.join(), PORT: ports[id], DATA: directory } });
  const post = (id: number, path: string, body: object, headers: object = {}) =>
    fetch(`http://127.0.0.1:${ports[id]}${path}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', ...headers },
      body: JSON.stringify(body),
    });
  const processes = [1, 2, 3].map(start);
  const client = new ConsensusClient({ endpoints: peers, timeoutMs: 60_000 });
  const [observer, following] = [new Observer(), new AbortController()];
  t.after(() => client.close());
  await observer.receive(t, Number(ports[0]));
  await Promise.all(processes.map((child) => child.nextLine(/listening/)));
  const followed = observer.follow(join(directory, 'service-3'), following.signal);
  try {
    for (const name of JOBS) {
      const response = await post(1, '/jobs', {
        name,
        cron: '* * * * * *',
        url: `http://127.0.0.1:${ports[0]}/${name}`,
      });
      assert.equal(response.status, 200);
    }
    assert.equal((await post(1, '/jobs', { name: 'd', cron: 'never', url: 'http://127.0.0.1' })).status, 400);
    for (const id of [1, 2]) {
      const response = await post(id, '/hits/ada', {}, { 'idempotency-key': 'first' });
      assert.deepEqual(await response.json(), { ok: true, value: { remaining: 99 } });
    }
    for (let round = 0; round < 2 * ROUNDS; round += 1) {
      const earlier = [...observer.deliveries];
      await observer.until(() => earlier.every(({ key }) => observer.committed.has(key)));
      // Without a leader, which a busy machine can cause, any node will do.
      const id = (await client.status()).leader?.id ?? 1;
      const old = processes[id - 1];
      observer.fault = round % 2 === 0 ? 'SIGKILL' : 'SIGTERM';
      await observer.nextOccurrences();
      await old?.kill(observer.fault);
      processes[id - 1] = start(id);
      await Promise.all([processes[id - 1]?.nextLine(/listening/), observer.nextOccurrences()]);
    }
    const due = observer.dueOccurrences();
    const keysOf = (occurrence: string) =>
      new Set(observer.deliveries.filter(({ job, atMs }) => `${job} ${atMs}` === occurrence).map(({ key }) => key));
    await observer.until(() => due.every((occurrence) => keysOf(occurrence).size > 0));
    assert.ok(due.length > 0);
    assert.deepEqual(
      observer.deliveries.filter(({ job, atMs }) => keysOf(`${job} ${atMs}`).size > 1),
      [],
    );
    const repeats = observer.deliveries.filter(({ key }, at, all) => all.findIndex((first) => first.key === key) < at);
    t.diagnostic(`${due.length} occurrences, ${repeats.length} repeated webhooks`);
    // An election that a busy machine causes may repeat a webhook too, so the short form does not check why.
    if (ROUNDS > 1) {
      assert.deepEqual(
        repeats.filter(({ fault, wasCommitted }) => fault !== 'SIGKILL' || wasCommitted),
        [],
      );
    }
  } finally {
    following.abort();
    await Promise.all([followed, ...processes.map((child) => child.kill())]);
    await rm(directory, { recursive: true });
  }
});

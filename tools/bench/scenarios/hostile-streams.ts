/** Measures the effect on a leader of peers that never read responses or never complete a frame. */

import { once } from 'node:events';
import { request } from 'node:http';
import type { Duplex } from 'node:stream';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { type LocalIdentity, PROTOCOL_MAX, PROTOCOL_MIN } from 'zlayer-consensus/ports';
import { encodeFrame } from 'zlayer-consensus/test-support';
import { encodeMessage } from 'zlayer-consensus/toolkit';
import { type Figure, plainFigure, type Target } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import type { OfferResult } from '../support/load.ts';
import { repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

const MIB = 1024 * 1024;

/** Pre-vote requests: the node must respond to each, but its state does not change. */
const REQUESTS = repeated(
  Buffer.concat(
    encodeFrame({
      type: 'message',
      id: 0,
      body: encodeMessage({ type: 'pre-vote-request', term: 1, lastLogId: { term: 0, index: 0 } }),
    }),
  ),
  MIB,
);

/** A large frame without its last byte. */
const INCOMPLETE_FRAME = Buffer.concat(
  encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(24 * MIB)] }),
).subarray(0, -1);

/** Sends requests without reading the responses, until `signal` is aborted. */
async function sendWithoutReading(socket: Duplex, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    if (socket.write(REQUESTS)) {
      await setImmediate();
    } else {
      await once(socket, 'drain', { signal }).catch(() => undefined);
    }
  }
}

async function sendIncompleteFrame(socket: Duplex, signal: AbortSignal): Promise<void> {
  socket.write(INCOMPLETE_FRAME);
  await once(signal, 'abort');
}

/** Opens a peer connection. A sender that has the cluster's token, or needs none, can claim any node ID. */
async function openHostileStream(address: string, to: LocalIdentity, from: number): Promise<Duplex> {
  const upgradeRequest = request(`http://${address}/raft/stream`, {
    agent: false,
    headers: {
      connection: 'Upgrade',
      upgrade: 'zlayer-consensus',
      'x-zlayer-protocol': `${PROTOCOL_MIN}-${PROTOCOL_MAX}`,
      'x-zlayer-cluster': encodeURIComponent(to.clusterId ?? ''),
      'x-zlayer-from': String(from),
      'x-zlayer-from-instance': `hostile-${from}`,
      'x-zlayer-to': String(to.nodeId),
      'x-zlayer-to-instance': encodeURIComponent(to.instanceId),
    },
  });
  upgradeRequest.end();
  const [, socket] = (await once(upgradeRequest, 'upgrade')) as [unknown, Duplex];
  socket.pause();
  // The node is expected to close the connection.
  socket.on('error', () => socket.destroy());
  return socket;
}

function repeated(bytes: Uint8Array, totalBytes: number): Buffer {
  return Buffer.concat(Array.from({ length: Math.ceil(totalBytes / bytes.byteLength) }, () => bytes));
}

const STREAMS = 50;

/** Long enough for followers to start an election if the leader stalls. */
const ATTACK_MS = 10_000;

const WRITES_PER_SECOND = 1000;
const SAMPLE_INTERVAL_MS = 50;

const CASES = [
  { name: 'responses never read', attack: sendWithoutReading },
  { name: 'incomplete 24 MiB frames', attack: sendIncompleteFrame },
];

interface AttackResult extends OfferResult {
  readonly memoryGrowthBytes: number;
  /** The part of the growth that survives a garbage collection. */
  readonly liveGrowthBytes: number;
  readonly elections: number;
  /** The longest event loop delay before the attack, which shows the background noise. */
  readonly baselineDelayMaxMs: number;
}

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const durationMs = isQuick ? ATTACK_MS / 4 : ATTACK_MS;
  for (const { name, attack } of CASES) {
    const runs = await repeat(repeats, () => underAttack(attack, durationMs));
    const figure = (label: string, unit: string, value: (run: AttackResult) => number, target?: Target): Figure =>
      plainFigure(`${name}: ${label}`, unit, runs.map(value), target);
    yield figure('longest event loop delay', 'ms', ({ loopDelayMaxMs }) => loopDelayMaxMs, { atMost: 200 });
    yield figure('same, before the attack', 'ms', ({ baselineDelayMaxMs }) => baselineDelayMaxMs);
    yield figure('memory growth', 'MiB', ({ memoryGrowthBytes }) => memoryGrowthBytes / 1024 / 1024, { atMost: 100 });
    yield figure('memory growth after GC', 'MiB', ({ liveGrowthBytes }) => liveGrowthBytes / 1024 / 1024);
    yield figure('elections', '', ({ elections }) => elections, { atMost: 0 });
    yield figure('successful writes', '%', ({ done, rejected, failed }) => (100 * done) / (done + rejected + failed));
  }
}

async function underAttack(attack: (typeof CASES)[number]['attack'], durationMs: number): Promise<AttackResult> {
  const cluster = await HttpCluster.open(3);
  const { leader } = cluster;
  const write = (ms: number): Promise<OfferResult> =>
    leader.call('offer', { bytes: 256, keys: HOT_KEYS, load: { perSecond: WRITES_PER_SECOND, durationMs: ms } });
  // Warm up first, so that the node's initial allocations are not attributed to the attack.
  await write(2000);
  const { loopDelayMaxMs: baselineDelayMaxMs } = await write(durationMs / 2);
  const { term, identity, anonymousMemoryBytes } = await leader.call('status', null);
  const liveBytes = await leader.call('live-bytes', null);
  const writing = write(durationMs);
  const streams = await openStreams(leader.address, identity);
  const signal = AbortSignal.timeout(durationMs);
  const attacks = Promise.all(streams.map((stream) => attack(stream, signal)));
  let memoryMaxBytes = 0;
  while (!signal.aborted) {
    memoryMaxBytes = Math.max(memoryMaxBytes, (await leader.call('status', null)).anonymousMemoryBytes);
    await sleep(SAMPLE_INTERVAL_MS);
  }
  await attacks;
  const result = await writing;
  const liveGrowthBytes = (await leader.call('live-bytes', null)) - liveBytes;
  const terms = (await cluster.statuses()).map((status) => status.term);
  for (const stream of streams) {
    stream.destroy();
  }
  await cluster.close();
  return {
    ...result,
    memoryGrowthBytes: memoryMaxBytes - anonymousMemoryBytes,
    liveGrowthBytes,
    elections: Math.max(...terms) - term,
    baselineDelayMaxMs,
  };
}

/** Opens each connection with a different sender ID. */
async function openStreams(address: string, to: LocalIdentity): Promise<readonly Duplex[]> {
  const senders = Array.from({ length: STREAMS }, (_, position) => 1000 + position);
  return await Promise.all(senders.map((from) => openHostileStream(address, to, from)));
}

export const hostileStreams: Scenario = {
  name: 'hostile-streams',
  title: `${STREAMS} connections that never read or never complete a frame; three processes over loopback, in memory`,
  measure,
};

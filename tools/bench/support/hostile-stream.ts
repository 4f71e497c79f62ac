/** Streams to a node as a peer opens them, used in ways that no peer should. */
import { once } from 'node:events';
import { request } from 'node:http';
import type { Duplex } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import { encodeFrame, encodeMessage } from 'zlayer-consensus/internal';
import type { LocalIdentity } from 'zlayer-consensus/ports';

const MIB = 1024 * 1024;

/** Questions that cost the node an answer each, and change nothing. */
const QUESTIONS = repeated(
  Buffer.concat(
    encodeFrame({
      type: 'message',
      id: 0,
      body: encodeMessage({ type: 'pre-vote-request', term: 1, lastLogId: { term: 0, index: 0 } }),
    }),
  ),
  MIB,
);

/** All of a large frame but its last byte. */
const UNFINISHED = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(24 * MIB)] })).subarray(
  0,
  -1,
);

/** Asks without end and reads no answer. Resolves when the signal says so, as what follows. */
export async function askWithoutReading(socket: Duplex, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    if (socket.write(QUESTIONS)) {
      await setImmediate();
    } else {
      await once(socket, 'drain', { signal }).catch(() => undefined);
    }
  }
}

export async function neverFinish(socket: Duplex, signal: AbortSignal): Promise<void> {
  socket.write(UNFINISHED);
  await once(signal, 'abort');
}

/** Any node id is good for a sender who knows the token of the cluster, or needs none. */
export async function openHostileStream(address: string, to: LocalIdentity, from: number): Promise<Duplex> {
  const asked = request(`http://${address}/raft/stream`, {
    agent: false,
    headers: {
      connection: 'Upgrade',
      upgrade: 'zlayer-consensus',
      'x-zlayer-protocol': '1-1',
      'x-zlayer-cluster': encodeURIComponent(to.clusterId ?? ''),
      'x-zlayer-from': String(from),
      'x-zlayer-from-instance': `hostile-${from}`,
      'x-zlayer-to': String(to.nodeId),
      'x-zlayer-to-instance': encodeURIComponent(to.instanceId),
    },
  });
  asked.end();
  const [, socket] = (await once(asked, 'upgrade')) as [unknown, Duplex];
  socket.pause();
  // The node may end it: that is what it should do.
  socket.on('error', () => socket.destroy());
  return socket;
}

function repeated(bytes: Uint8Array, totalBytes: number): Buffer {
  return Buffer.concat(Array.from({ length: Math.ceil(totalBytes / bytes.byteLength) }, () => bytes));
}

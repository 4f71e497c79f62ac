/**
 * Sends hostile bytes to a node as a non-member. The node's handshake response has every ID needed to open a stream.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { FrameReader } from '../../../packages/consensus/src/codec/peer-frame.ts';
import { envelopeTo, type HandshakeResponse } from '../../../packages/consensus/src/ports/network.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { FrameOutcome } from '../run/target.ts';
import { openStream, type Target } from './hostile-line.ts';

export interface Victim {
  readonly target: Target;
  /** The node's handshake response. */
  readonly introduction: HandshakeResponse;
}

const STRANGER = { nodeId: 4000, instanceId: 'of-nobody', clusterName: '', startId: '' };

/** Resolves when the node has read all bytes or closed the stream. */
export async function attack(
  { target, introduction }: Victim,
  bytes: Uint8Array,
  random: SeededRandom,
): Promise<FrameOutcome> {
  const { nodeId, instanceId, clusterId } = introduction;
  const envelope = envelopeTo({ addr: target.addr, nodeId, instanceId }, { ...STRANGER, clusterId });
  const stream = await openStream(target, random.chance(0.05) ? { ...envelope, to: nodeId + 1 } : envelope);
  if (stream === null) {
    return 'refused';
  }
  const heard = listen(stream);
  const cut = random.below(bytes.byteLength + 1);
  stream.write(bytes.subarray(0, cut));
  stream.end(bytes.subarray(cut));
  await once(stream, 'close');
  return heard.isRefused ? 'refused' : 'taken';
}

function listen(stream: Duplex): { readonly isRefused: boolean } {
  const heard = { isRefused: false };
  const reader = new FrameReader({ maxFrameBytes: 1024 * 1024 });
  stream.on('data', (chunk: Uint8Array) => {
    heard.isRefused ||= reader.push(chunk).some(({ type }) => type === 'error');
  });
  // The node may reset the stream.
  stream.on('error', () => undefined);
  return heard;
}

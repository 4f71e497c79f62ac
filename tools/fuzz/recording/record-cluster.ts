/**
 * Runs a small cluster in virtual time and records the bytes that its nodes send and store. The run includes failing
 * writes, a partitioned node, and a new member that receives a snapshot. The same seed gives the same bytes.
 */
import { encodePeerRequest } from '../../../packages/consensus/src/codec/peer-bytes.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { ENCODED_SAMPLES } from '../../../packages/consensus/test/rpc/samples.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { Recording } from './recording.ts';
import { recordingCodec } from './recording-codec.ts';
import { RecordingNetwork } from './recording-network.ts';
import { someRequest } from './some-requests.ts';
import { type SomeNode, VirtualWorld } from './virtual-node.ts';

const FIRST_VOTERS: readonly NodeId[] = [1, 2, 3];
const LATE_MEMBER: NodeId = 4;
const WRITES = 60;

export async function recordCluster(seed: number): Promise<Recording> {
  const random = new SeededRandom(`recording-${seed}`);
  const world = new VirtualWorld(random);
  const recording = new Recording();
  const disks = new Map<NodeId, MemFileSystem>();
  const codec = recordingCodec(recording);
  const start = (id: NodeId): Promise<SomeNode> => {
    const disk = new MemFileSystem();
    disks.set(id, disk);
    return world.start(id, disk, { codec, wrap: (network) => new RecordingNetwork(network, recording) });
  };
  const peers = FIRST_VOTERS.map((id) => addressOf(id));
  const nodes = await Promise.all(FIRST_VOTERS.map(start));
  await Promise.all(nodes.map((node) => world.wait(node.bootstrapIfNeeded({ peers }))));
  await writeSome(world, nodes, random.fork('first'));
  // After the partition heals, the leader has to probe for the point at which the logs match.
  const mend = world.network.add({ applies: (from, to) => from === 3 || to === 3, condition: { isCut: true } });
  await writeSome(world, nodes.slice(0, 2), random.fork('without one'));
  mend();
  nodes.push(await start(LATE_MEMBER));
  for (const node of nodes.slice(0, 1)) {
    await world.wait(node.addVoter(LATE_MEMBER, addressOf(LATE_MEMBER)));
    await world.wait(node.transferLeadership());
  }
  await writeSome(world, nodes, random.fork('last'));
  await Promise.all(nodes.map((node) => world.wait(node.shutdown())));
  for (const [nodeId, disk] of disks) {
    recording.addDisk(nodeId, disk);
  }
  // The run uses only some of the methods.
  for (const { method, request, reply } of ENCODED_SAMPLES) {
    recording.add('peer request', method, Buffer.concat(encodePeerRequest(request)));
    recording.add(`${method} request`, '', request.body);
    recording.add(`${method} reply`, '', reply);
  }
  return recording;
}

async function writeSome(world: VirtualWorld, nodes: readonly SomeNode[], random: SeededRandom): Promise<void> {
  for (let left = WRITES; left > 0; left -= 1) {
    const node = random.pick(nodes);
    // Some requests fail on purpose, so that error responses are recorded too.
    await world.wait(node.propose(someRequest(random)).catch(() => undefined));
    if (random.chance(0.1)) {
      await world.wait(node.ensureLinearizable());
    }
  }
}

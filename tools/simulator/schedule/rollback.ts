/**
 * Restarts a follower with an older copy of its disk, as when a virtual machine is reverted.
 *
 * Only the leader that received the node's acknowledgements can reveal a rollback, and no protocol can detect it
 * otherwise. So the node reaches only that leader until it has responded to a heartbeat. If the leader loses its
 * leadership first, the rollback is undone. The oracles stay strict throughout.
 */
import { compareLogIds, type NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Membership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { SimCluster } from '../cluster/sim-cluster.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import type { LogImage } from '../observation/log-image.ts';

export interface DiskCopy {
  readonly restore: () => void;
  /** Everything that the copy may hold. */
  readonly log: LogImage;
  readonly diskNumber: number;
  readonly membership: Membership | null;
}

/** Does nothing if no leader could reveal the rollback. Returns the function that undoes it unless it was revealed. */
export function rollBack(cluster: SimCluster, node: SimNode, copy: DiskCopy): () => void {
  const leader = cluster.leader();
  const leading = leader?.leadership ?? null;
  const term = leading?.term;
  const progress = leading?.progress.get(node.id);
  const isSameNode = node.diskNumber === copy.diskNumber && node.lastMembership === copy.membership;
  const hasAcknowledged = (progress?.matchIndex ?? 0) > copy.log.lastLogId.index && node.log.hardState.term === term;
  if (leader === null || leading === null || !node.isUp || cluster.isLost(node) || !isSameNode || !hasAcknowledged) {
    return () => undefined;
  }
  const round = leading.rounds.current;
  node.crash();
  const [undo, lastLogId] = [node.snapshotDisk(), node.log.lastLogId];
  copy.restore();
  const { diskNumber } = node;
  const isCut = (from: NodeId, to: NodeId): boolean => [from, to].includes(node.id) && ![from, to].includes(leader.id);
  const reconnect = cluster.network.add({ applies: isCut, condition: { isCut: true } });
  let isRevealed = false;
  const onSend = (from: NodeId, message: Message): void => {
    const isResponse = from === node.id && message.type === 'heartbeat-response' && message.term === term;
    isRevealed ||= isResponse && message.epoch === progress?.epoch && message.round > round;
  };
  const isRefilled = (): boolean => compareLogIds(node.disk.lastLogId, lastLogId) >= 0;
  const end = (): void => {
    if (!cluster.sendListeners.delete(onSend)) {
      return;
    }
    reconnect();
    if (node.diskNumber !== diskNumber) {
      return;
    }
    if (!isRevealed && !isRefilled()) {
      cluster.trace.line(node.id, 'gets its newer disk back');
      node.crash();
      undo();
      node.start();
    }
    node.revealLoss();
  };
  const poll = (): void => {
    if (isRevealed || leader.leadership !== leading || !cluster.sendListeners.has(onSend)) {
      end();
    } else {
      cluster.timeline.after(1, poll);
    }
  };
  cluster.trace.line(node.id, 'is rolled back');
  cluster.sendListeners.add(onSend);
  node.start();
  poll();
  return end;
}

/** The end of a leadership transfer, on the node that was asked for it. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';

/** A transfer is over once there is another leader: it was handed to the target or not. */
export function settleTransfer(core: Core, leaderId: NodeId | null): void {
  const { transfer } = core.state;
  if (transfer === null) {
    return;
  }
  core.state.transfer = null;
  if (transfer.id === null) {
    return;
  }
  if (transfer.to === leaderId) {
    core.out.add({ type: 'transfer-done', id: transfer.id });
  } else {
    const rejection = { code: 'transfer-timed-out', to: transfer.to } as const;
    core.out.add({ type: 'transfer-rejected', id: transfer.id, rejection });
  }
}

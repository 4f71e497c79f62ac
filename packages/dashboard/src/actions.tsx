/** The changes that an administrator can make, and the dialog that confirms them. */
import { useEffect, useRef } from 'preact/hooks';
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';
import { describeRemoval } from './removal.ts';
import { stateOf } from './summary.ts';

export interface Action {
  readonly title: string;
  readonly consequence: string;
  readonly button: string;
  /** True if the action takes something away from the cluster. */
  readonly isDestructive?: true;
  readonly method: string;
  readonly request: object;
}

export function actionsOf(member: MemberStatus, status: ClusterStatus): readonly Action[] {
  const { id, role } = member;
  if (id === status.leader?.id) {
    return [];
  }
  const remove: Action = {
    title: `Remove node ${id}`,
    consequence: describeRemoval(member, status),
    button: 'Remove',
    isDestructive: true,
    method: 'removeMember',
    request: { id },
  };
  // A host must be drained of its replicas first, which `groups remove` does.
  const removals = status.isCatalogue ? [] : [remove];
  if (!['healthy', 'warning', 'lagging'].includes(stateOf(member).name)) {
    return removals;
  }
  const promote: Action = {
    title: `Promote node ${id} to voter`,
    consequence: 'The node then counts towards the quorum, so writes may wait for it.',
    button: 'Promote',
    method: 'promoteLearner',
    request: { id },
  };
  const transfer: Action = {
    title: `Transfer leadership to node ${id}`,
    consequence: 'Writes wait for a moment, and none fails.',
    button: 'Make leader',
    method: 'transferLeadership',
    request: { id },
  };
  return [role === 'learner' ? promote : transfer, ...removals];
}

/**
 * Returns the action that builds a snapshot. `nodeId` must be the node that serves the page, because the request is
 * sent to that node.
 */
export function snapshotAction(nodeId: number): Action {
  return {
    title: `Build a snapshot on node ${nodeId}`,
    consequence: 'It costs disk and processor time, and shortens the log.',
    button: 'Build',
    method: 'buildSnapshot',
    request: {},
  };
}

interface ConfirmationProps {
  readonly action: Action;
  readonly onClose: (isConfirmed: boolean) => void;
}

/** The dialog that confirms an action. Cancel comes first and has the focus, so that Enter changes nothing. */
export function Confirmation({ action, onClose }: ConfirmationProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} onClose={() => onClose(dialog.current?.returnValue === 'yes')} aria-labelledby="question">
      <form method="dialog">
        <h2 id="question">{action.title}?</h2>
        <p>{action.consequence}</p>
        <div class="buttons">
          <button type="submit" value="no">
            Cancel
          </button>
          <button type="submit" value="yes" class={action.isDestructive ? 'primary danger' : 'primary'}>
            {action.isDestructive ? action.title : action.button}
          </button>
        </div>
      </form>
    </dialog>
  );
}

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
  readonly request: { readonly id?: number };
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

export function leaderObstacle(id: number): string {
  return `Node ${id} is now the leader. To remove it, first transfer the leadership to another node.`;
}

/**
 * Returns the action with the consequence that it has now, because the cluster may change while its dialog is open.
 * `isOffered` is false if the page no longer offers it. The consequence then says why.
 */
export function refreshed(
  action: Action,
  status: ClusterStatus,
  isCurrent: boolean,
): Omit<ConfirmationProps, 'onClose'> {
  const { id } = action.request;
  const withdrawn = (consequence: string) => ({ action: { ...action, consequence }, isOffered: false });
  if (!isCurrent) {
    return withdrawn('The status of the cluster is outdated, so the consequences are unknown.');
  }
  if (id === undefined) {
    return { action, isOffered: true };
  }
  const member = status.members.find((each) => each.id === id);
  if (member === undefined) {
    return withdrawn(`Node ${id} is no longer a member.`);
  }
  if (id === status.leader?.id) {
    return withdrawn(action.isDestructive ? leaderObstacle(id) : `Node ${id} is now the leader.`);
  }
  const offered = actionsOf(member, status).find(({ method }) => method === action.method);
  return offered === undefined
    ? withdrawn(`Node ${id} is now a ${member.role} in the state "${stateOf(member).label}".`)
    : { action: offered, isOffered: true };
}

interface ConfirmationProps {
  readonly action: Action;
  readonly isOffered: boolean;
  readonly onClose: (isConfirmed: boolean) => void;
}

/** The dialog that confirms an action. Cancel comes first and has the focus, so that Enter changes nothing. */
export function Confirmation({ action, isOffered, onClose }: ConfirmationProps) {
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
          <button
            type="submit"
            value="yes"
            disabled={!isOffered}
            class={action.isDestructive ? 'primary danger' : 'primary'}
          >
            {action.isDestructive ? action.title : action.button}
          </button>
        </div>
      </form>
    </dialog>
  );
}

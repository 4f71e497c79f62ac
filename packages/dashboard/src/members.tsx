/** The table of members, with their status and the available actions. */
import { useState } from 'preact/hooks';
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';
import { type Action, actionsOf, Confirmation, snapshotAction } from './actions.tsx';
import { formatBytes, formatCount, formatDuration, plural } from './format.ts';
import { stateOf } from './summary.ts';
import { TableHead } from './table-head.tsx';
import { act } from './updates.ts';

interface MembersProps {
  readonly status: ClusterStatus;
  /** The node that serves this page. */
  readonly servedBy: number;
  readonly isCurrent: boolean;
  readonly mayAct: boolean;
  readonly token: string | null;
}

const COLUMNS = ['Node', 'State', 'To receive', 'Snapshot', 'Disk', 'Version'];

export function Members({ status, servedBy, isCurrent, mayAct, token }: MembersProps) {
  const [asked, setAsked] = useState<Action | null>(null);
  const [outcome, setOutcome] = useState<{ readonly text: string; readonly hasFailed: boolean } | null>(null);
  const run = async ({ title, method, request }: Action): Promise<void> => {
    setOutcome({ text: `${title} …`, hasFailed: false });
    const problem = await act(token, method, request);
    const text = problem === null ? `Done: ${title.toLowerCase()}` : `${title}: ${problem}`;
    setOutcome({ text, hasFailed: problem !== null });
  };
  const onClose = (isConfirmed: boolean): void => {
    setAsked(null);
    if (isConfirmed && asked !== null) {
      void run(asked);
    }
  };
  const onAsk = mayAct && isCurrent ? setAsked : null;
  return (
    <section aria-labelledby="members">
      <div class="bar">
        <h2 id="members">Members</h2>
        {onAsk && (
          <button type="button" onClick={() => onAsk(snapshotAction(servedBy))}>
            Snapshot node {servedBy}
          </button>
        )}
      </div>
      <p role="status" class={outcome?.hasFailed ? 'bad' : 'quiet'}>
        {outcome?.text}
      </p>
      <div class="scroll">
        <table class="members">
          <TableHead
            columns={[
              ...COLUMNS,
              <span key="actions" class="hidden">
                Actions
              </span>,
            ]}
          />
          {status.members.map((member) => (
            <Member key={member.id} member={member} status={status} isCurrent={isCurrent} onAsk={onAsk} />
          ))}
        </table>
      </div>
      {asked !== null && <Confirmation action={asked} onClose={onClose} />}
    </section>
  );
}

interface MemberProps extends Pick<MembersProps, 'status' | 'isCurrent'> {
  readonly member: MemberStatus;
  /** Asks the user to confirm an action. It is `null` if no actions are offered. */
  readonly onAsk: ((action: Action) => void) | null;
}

function Member({ member, status, isCurrent, onAsk }: MemberProps) {
  const { id, address, role, contactAgeMs, details, snapshotProgress } = member;
  const { name, level, label } = stateOf(member);
  const isLeader = id === status.leader?.id;
  const reasons = name === 'unreachable' ? [unreachableReason(member, status)] : (details?.reasons ?? []);
  return (
    <tbody>
      <tr>
        <th scope="row">
          Node {id} <span class={isLeader ? 'role leader' : 'role'}>{isLeader ? 'leader' : role}</span>
          <a href={`//${address}${location.pathname}`}>{address}</a>
        </th>
        <td class="state">
          <span class={`pill ${isCurrent ? level : 'unknown'}`}>
            {isCurrent || name === 'unknown' ? label : `Was: ${label.toLowerCase()}`}
          </span>
          {name === 'unreachable' && (
            <small>
              {contactAgeMs === null ? `from node ${status.nodeId}` : `for ${formatDuration(contactAgeMs)}`}
            </small>
          )}
          {name === 'installing' && (
            <small>{snapshotProgress ? `at ${formatBytes(snapshotProgress.bytesPerSecond)}/s` : 'being built'}</small>
          )}
        </td>
        <Facts member={member} />
        <td class="buttons">
          {onAsk &&
            actionsOf(member, status).map((action) => (
              <button
                key={action.method}
                type="button"
                class={action.isDestructive ? 'danger' : ''}
                onClick={() => onAsk(action)}
              >
                {action.button}
                <span class="hidden"> node {id}</span>
              </button>
            ))}
        </td>
      </tr>
      {reasons.map((reason) => (
        <tr key={reason.code} class={`reasons ${level}`}>
          <td colSpan={COLUMNS.length + 1}>
            <Reason {...reason} />
          </td>
        </tr>
      ))}
    </tbody>
  );
}

/** Returns the cause and the remedy for a member that cannot report a reason itself. */
function unreachableReason({ id, connectionError }: MemberStatus, { faultTolerance }: ClusterStatus) {
  const cause = connectionError ?? `node ${id} does not respond, although no connection has failed`;
  // Removing a member needs a quorum. Without one, the summary has the advice.
  const hasQuorum = faultTolerance !== null && faultTolerance >= 0;
  const replacement = hasQuorum
    ? ` If its data is lost, replace it, beginning with \`zlayer-consensus remove --id ${id}\`.`
    : '';
  return {
    code: 'UNREACHABLE',
    message: `${cause}. Start its process, or read its log if it is running.${replacement}`,
  };
}

/** Returns the value and the note of the column "To receive". */
function toReceive({ lag, contactAgeMs, details, snapshotProgress }: MemberStatus): readonly (string | null)[] {
  if (snapshotProgress) {
    const { receivedBytes, totalBytes } = snapshotProgress;
    return [formatBytes(totalBytes - receivedBytes), `of a snapshot of ${formatBytes(totalBytes)}`];
  }
  const note = details && `applied ${formatCount(details.appliedIndex)} at last report`;
  if (lag !== null) {
    return [plural(lag, 'entry', 'entries'), note];
  }
  const isLeadersView = contactAgeMs !== null;
  return [isLeadersView ? 'Unknown' : null, note];
}

/**
 * A member's cells after the column "State". Each has a value and an optional note. On a narrow screen, `data-label` is
 * shown instead of the column headings.
 */
function Facts({ member }: Pick<MemberProps, 'member'>) {
  const { details } = member;
  const bytes = (count: number | null | undefined, word: string): string | null =>
    typeof count === 'number' ? `${formatBytes(count)} ${word}` : null;
  const facts = [
    ['To receive', ...toReceive(member)],
    ['Snapshot', details && (details.snapshotIndex === 0 ? 'None' : `at ${formatCount(details.snapshotIndex)}`), null],
    ['Disk', bytes(details?.freeDiskBytes, 'free'), bytes(details?.usedDiskBytes, 'used')],
    ['Version', details?.libraryVersion, details && `requests up to v${details.maxRequestVersion}`],
  ];
  return facts.map(([label, value, note]) => (
    <td key={label} data-label={label}>
      {value ?? <span class="quiet">–</span>}
      {note && <small>{note}</small>}
    </td>
  ));
}

export function Reason({ code, message }: { readonly code: string; readonly message: string }) {
  // Every second part is between backticks.
  const parts = message.split('`').map((part, at) => (at % 2 === 0 ? part : <kbd key={at}>{part}</kbd>));
  return (
    <p class="reason">
      <code>{code}</code> {parts}
    </p>
  );
}

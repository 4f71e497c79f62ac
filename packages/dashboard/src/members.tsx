/** The table of members, with their status and the available actions. */
import { useEffect, useState } from 'preact/hooks';
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';
import { type Action, actionsOf, Confirmation, leaderObstacle, refreshed, snapshotAction } from './actions.tsx';
import { adviceOf } from './advice.ts';
import { formatBytes, formatCount, formatDuration, plural } from './format.ts';
import { Address, Reason } from './prose.tsx';
import { describeUnreachable } from './removal.ts';
import { stateOf } from './summary.ts';
import { TableHead } from './table-head.tsx';
import { act, readLeaderId } from './updates.ts';

interface MembersProps {
  readonly status: ClusterStatus;
  /** The node that serves this page. */
  readonly servedBy: number;
  readonly isCurrent: boolean;
  readonly mayAct: boolean;
  readonly token: string | null;
}

const COLUMNS = ['Node', 'State', 'To receive', 'Snapshot', 'Disk', 'Version'];

/** How long the page shows that an action has succeeded. A failure stays until it is dismissed. */
const DONE_MS = 10_000;

interface Outcome {
  readonly stage: 'running' | 'done' | 'failed';
  readonly text: string;
}

function useOutcome(token: string | null) {
  const [outcome, setOutcome] = useState<Outcome | null>(null);
  const dismiss = (): void => setOutcome(null);
  useEffect(() => {
    const timer = outcome?.stage === 'done' ? setTimeout(dismiss, DONE_MS) : undefined;
    return () => clearTimeout(timer);
  }, [outcome]);
  const run = async ({ title, method, request, isDestructive }: Action): Promise<void> => {
    setOutcome({ stage: 'running', text: `${title} …` });
    // The status in the dialog may have been a second old.
    const leaderId = isDestructive ? await readLeaderId(token) : null;
    const problem = leaderId === request.id ? leaderObstacle(leaderId) : await act(token, method, request);
    const done: Outcome = { stage: 'done', text: `Done: ${title.toLowerCase()}` };
    setOutcome(problem === null ? done : { stage: 'failed', text: `${title}: ${problem}` });
  };
  return { outcome, run, dismiss };
}

export function Members({ status, servedBy, isCurrent, mayAct, token }: MembersProps) {
  const [asked, setAsked] = useState<Action | null>(null);
  const { outcome, run, dismiss } = useOutcome(token);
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
      <div class="bar outcome">
        <p role="status" class={outcome?.stage === 'failed' ? 'bad' : 'quiet'}>
          {outcome?.text}
        </p>
        {outcome?.stage === 'failed' && (
          <button type="button" onClick={dismiss}>
            Dismiss
          </button>
        )}
      </div>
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
      {asked !== null && <Confirmation {...refreshed(asked, status, onAsk !== null)} onClose={onClose} />}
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
  const reasons =
    name === 'unreachable'
      ? [{ code: 'UNREACHABLE', advice: describeUnreachable(member, status) }]
      : (details?.reasons ?? []).map((reason) => ({ code: reason.code, advice: adviceOf(reason) }));
  return (
    <tbody>
      <tr>
        <th scope="row">
          Node {id} <span class={isLeader ? 'role leader' : 'role'}>{isLeader ? 'leader' : role}</span>
          <Address address={address} />
        </th>
        <td class="state">
          <span class={`pill ${isCurrent ? level : 'unknown'}`}>
            {isCurrent || name === 'unknown' ? label : `Was: ${label.toLowerCase()}`}
          </span>
          {name === 'unreachable' && (
            <small>
              {contactAgeMs === null
                ? `from node ${status.nodeId}`
                : `for at least ${formatDuration(1000 * Math.floor(contactAgeMs / 1000))}`}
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

/** The table of members, with their replication status and the available actions. */
import { useRef, useState } from 'preact/hooks';
import type { ClusterStatus, MemberStatus } from 'zlayer-consensus/operations';
import { isSilent } from './summary.ts';
import { act } from './updates.ts';

interface MembersProps {
  readonly status: ClusterStatus;
  readonly mayAct: boolean;
  readonly token: string | null;
}

/** A confirmation dialog that states the consequence of an action. */
interface Question {
  readonly title: string;
  readonly consequence: string;
  readonly button: string;
  readonly action: string;
  readonly request: object;
}

export function Members({ status, mayAct, token }: MembersProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [question, setQuestion] = useState<Question | null>(null);
  const [outcome, setOutcome] = useState<string | null>(null);
  const ask = (next: Question): void => {
    setQuestion(next);
    dialog.current?.showModal();
  };
  const onClose = async (): Promise<void> => {
    if (dialog.current?.returnValue !== 'yes' || question === null) {
      return;
    }
    // Some browsers keep the old value when the next dialog is closed with Escape.
    dialog.current.returnValue = '';
    setOutcome(`${question.title} …`);
    const problem = await act(token, question.action, question.request);
    setOutcome(problem === null ? `Done: ${question.title.toLowerCase()}` : `Not done: ${problem}`);
  };
  // Actions are offered only on the leader.
  const canAct = mayAct && status.state === 'leader';
  return (
    <section aria-labelledby="members">
      <div class="bar">
        <h2 id="members">Members</h2>
        {canAct && (
          <button type="button" onClick={() => ask(snapshotQuestion(status))}>
            Snapshot now
          </button>
        )}
      </div>
      <div class="scroll">
        <table>
          <thead>
            <tr>
              <th scope="col">Node</th>
              <th scope="col">Role</th>
              <th scope="col">Address</th>
              <th scope="col">State</th>
              {canAct && (
                <th scope="col">
                  <span class="hidden">Actions</span>
                </th>
              )}
            </tr>
          </thead>
          <tbody>
            {status.members.map((member) => (
              <tr key={member.id}>
                <th scope="row">{member.id}</th>
                <td>{member.id === status.leader?.id ? <strong>leader</strong> : member.role}</td>
                <td class="address">
                  <a href={`//${member.address}${location.pathname}`}>{member.address}</a>
                </td>
                <td>
                  <State member={member} state={status.state} />
                </td>
                {canAct && (
                  <td class="actions">
                    {questionsOf(member, status).map((each) => (
                      <button key={each.action} type="button" onClick={() => ask(each)}>
                        {each.button}
                        <span class="hidden"> node {member.id}</span>
                      </button>
                    ))}
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p role="status">{outcome}</p>
      <dialog ref={dialog} onClose={() => void onClose()} aria-labelledby="question">
        <form method="dialog">
          <h2 id="question">{question?.title}?</h2>
          <p>{question?.consequence}</p>
          <div class="actions">
            <button type="submit" value="no">
              Cancel
            </button>
            <button type="submit" value="yes" class={question?.action === 'remove' ? 'strong danger' : 'strong'}>
              {question?.button}
            </button>
          </div>
        </form>
      </dialog>
    </section>
  );
}

function State({ member, state }: { readonly member: MemberStatus; readonly state: ClusterStatus['state'] }) {
  const { lag, contactAgeMs } = member;
  if (state !== 'leader' || lag === null || contactAgeMs === null) {
    return <span class="quiet">known only to the leader</span>;
  }
  if (isSilent(member)) {
    return <span class="bad">unreachable for {Math.round(contactAgeMs / 1000)} s</span>;
  }
  // A few entries are always in flight.
  if (lag < LEVEL_ENTRIES) {
    return <span class="good">up to date</span>;
  }
  return <span class="risk">{lag.toLocaleString()} entries behind</span>;
}

const LEVEL_ENTRIES = 1000;

function questionsOf(member: MemberStatus, status: ClusterStatus): readonly Question[] {
  const { id, address, role } = member;
  const voters = status.members.filter((each) => each.role !== 'learner' && each.id !== id).length;
  const mayFail = Math.ceil(voters / 2) - 1;
  const remove: Question = {
    title: `Remove node ${id}`,
    consequence:
      `The node stops receiving data. ${voters} voters are left, of which ${mayFail === 0 ? 'none' : mayFail} may fail. ` +
      'Stop its process afterwards. To rejoin, it needs an empty directory.',
    button: 'Remove',
    action: 'removeMember',
    request: { id },
  };
  if (id === status.leader?.id) {
    return [];
  }
  if (role === 'learner') {
    const consequence = 'The node then counts towards the quorum, so writes may wait for it.';
    const request = { id, address };
    return [
      { title: `Promote node ${id} to voter`, consequence, button: 'Promote', action: 'addVoter', request },
      remove,
    ];
  }
  if (isSilent(member)) {
    return [remove];
  }
  const consequence = 'Writes wait for a moment, and none fails.';
  return [
    {
      title: `Transfer leadership to node ${id}`,
      consequence,
      button: 'Make leader',
      action: 'transferLeadership',
      request: { id },
    },
    remove,
  ];
}

function snapshotQuestion({ nodeId }: ClusterStatus): Question {
  return {
    title: `Build a snapshot on node ${nodeId}`,
    consequence: 'It costs disk and processor time, and shortens the log. Nothing waits for it.',
    button: 'Build',
    action: 'buildSnapshot',
    request: {},
  };
}

/** Bugs in the results that clients receive (§8). */
import type { Mutant } from '../mutant.ts';

const TRACKER = 'packages/consensus/src/engine/calls/batch-tracker.ts';
const FORWARD = 'packages/consensus/src/engine/calls/forward-batch.ts';

export const PROPOSAL_MUTANTS: readonly Mutant[] = [
  {
    name: 'proposals-resolved-twice',
    bug: 'An applied batch also resolves the proposals of another batch, with results that are not theirs.',
    origin: '§8; similar to hashicorp/raft #145 and cockroach #1677, where a proposal got no result or a wrong one',
    patches: [
      {
        file: TRACKER,
        search: 'each.term === entry.logId.term && isSameTag(each.tag, tag)',
        replace: 'each.count === entry.count',
      },
    ],
  },
  {
    name: 'timed-out-as-not-applied',
    bug: 'A proposal that times out is reported as not applied, although it is in the log.',
    origin: '§8; etcd #17332, where a timeout looks like a rejection',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls/calls.ts',
        search: 'if (call?.mayHaveEffect === true)',
        replace: "if (call?.mayHaveEffect === true && call.kind.countedAs !== 'request')",
      },
    ],
  },
  {
    name: 'forwarded-proposal-sent-again',
    bug: 'The leader does not recognize a batch that is resent after a lost response, and appends it twice.',
    origin: '§8; etcd #18424',
    patches: [
      {
        file: FORWARD,
        search: 'decisions.bySequence.get(tag.sequence);',
        replace: 'undefined;',
      },
    ],
  },
  {
    name: 'appended-request-resent',
    bug: "A node treats its batch as lost as soon as it applies an entry of the batch's own term, so it is applied twice.",
    origin: 'a hazard of the forwarding protocol of this library',
    patches: [
      { file: TRACKER, search: 'batch.term < this.#applied.term', replace: 'batch.term <= this.#applied.term' },
    ],
  },
  {
    name: 'batch-appended-in-later-term',
    bug: 'A leader appends a forwarded batch that names an earlier term. Its sender considers it lost and sends it again.',
    origin: 'a hazard of the forwarding protocol of this library',
    patches: [
      { file: FORWARD, search: 'request.term !== group.core.term', replace: 'request.term > group.core.term' },
      {
        file: 'packages/consensus/src/engine/calls/proposals.ts',
        search: 'if (batch.term !== core.term)',
        replace: 'if (batch.term > core.term)',
      },
    ],
  },
  {
    name: 'batch-overtakes-predecessor',
    bug: "The leader appends a follower's batch although the one before has not arrived or was returned.",
    origin: 'formerly in this library; Kafka without an idempotent producer',
    patches: [
      {
        file: FORWARD,
        search: 'lacksPredecessor || isOvertaken',
        replace: 'false',
      },
    ],
  },
  {
    name: 'batch-overtakes-earlier-term',
    bug: 'A node sends new requests to a new leader before it knows which of its earlier ones were lost.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls/proposals.ts',
        search: '!isAppendedInTerm',
        replace: 'batch.term === core.term && batch.firstIndex === null',
      },
    ],
  },
  {
    name: 'apply-error-stops-cluster',
    bug: 'An exception from apply stops every node that applies the request, again after each restart.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/adapters/storage/memory/mem-state-machine.ts',
        search: 'if (this.#options.fatalApplyErrors === true)',
        replace: 'if (this.#options.fatalApplyErrors !== false)',
      },
    ],
    outcomes: ['crash'],
  },
  {
    name: 'undecodable-request-committed',
    bug: 'A forwarded request is appended without being decoded, and no node can apply it.',
    origin: 'similar to etcd #13766, where one entry stopped all nodes that applied it',
    patches: [
      {
        file: 'packages/consensus/src/engine/group.ts',
        search: 'codec.check(bytes, start, end);',
        replace: 'undefined;',
      },
    ],
    options: { faults: ['hostile'] },
  },
  {
    name: 'writes-from-non-members',
    bug: 'Requests are accepted from any sender that reaches the port, including non-members.',
    origin: 'a hazard of relying on the network adapter alone to check senders',
    patches: [
      {
        file: 'packages/consensus/src/node/rpc/server.ts',
        search: "if (method !== 'snapshot' && !this.#deps.group.status.membership.membership.nodes.has(from)) {",
        replace: 'if (from === 0) {',
      },
    ],
    options: { faults: ['hostile'] },
  },
  {
    name: 'no-admission-control',
    bug: 'Requests are admitted regardless of the queue delay, and complete after their callers timed out.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls/admission.ts',
        search: 'error === null && isTooLong',
        replace: 'false',
      },
    ],
    options: { faults: ['overload'], nodes: 3, intensity: 3 },
    outcomes: ['liveness'],
  },
  {
    name: 'retries-sustain-backlog',
    bug: 'Requests are admitted behind a backlog that exceeds their timeouts, so their retries keep it from draining.',
    origin: 'release 0.5.0 of this library',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls/admission.ts',
        search: 'delayMs > 0 && delayMs >= timeoutMs',
        replace: 'delayMs < 0 && delayMs >= timeoutMs',
      },
    ],
    options: { workload: 'progress' },
    outcomes: ['liveness'],
  },
];

/** Bugs in the results that clients receive (§8). */
import type { Mutant } from '../mutant.ts';

const PROPOSALS = 'packages/consensus/src/engine/proposals.ts';

export const PROPOSAL_MUTANTS: readonly Mutant[] = [
  {
    name: 'proposals-resolved-twice',
    bug: 'An applied entry also resolves an overwritten proposal that waits at the same index on another node.',
    origin: '§8; similar to hashicorp/raft #145 and cockroach #1677, where a proposal got no result or a wrong one',
    patches: [
      {
        file: PROPOSALS,
        search: 'if (call.logId?.term !== applied.term) {',
        replace: 'if (call.logId === null) {',
      },
    ],
    pinned: [17],
  },
  {
    name: 'timed-out-as-not-applied',
    bug: 'A proposal that times out is reported as not applied, although it is in the log.',
    origin: '§8; etcd #17332, where a timeout looks like a rejection',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls.ts',
        search: 'if (call?.mayHaveEffect === true)',
        replace: "if (call?.mayHaveEffect === true && call.kind.countedAs !== 'request')",
      },
    ],
    pinned: [2],
  },
  {
    name: 'forwarded-proposal-sent-again',
    bug: 'A forwarded proposal is resent when its response is lost, and is applied twice.',
    origin: '§8; etcd #18424',
    patches: [
      {
        file: 'packages/consensus/src/rpc/forwarder.ts',
        search: 'await leader.request(encoded, { signal: call.signal });',
        replace:
          'await leader.request(encoded, { signal: call.signal })' +
          '.catch(() => leader.request(encoded, { signal: call.signal }));',
      },
    ],
    pinned: [2],
  },
  {
    name: 'appended-request-resent',
    bug: 'A node treats its forwarded and appended request as lost in any new term, so it is applied twice.',
    origin: 'a hazard of the forwarding protocol of this library',
    patches: [{ file: PROPOSALS, search: ' && term < applied.term', replace: '' }],
    pinned: [2],
  },
  {
    name: 'apply-error-stops-cluster',
    bug: 'An exception from apply stops every node that applies the request, again after each restart.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/storage/memory/mem-state-machine.ts',
        search: 'if (this.#options.fatalApplyErrors === true)',
        replace: 'if (this.#options.fatalApplyErrors !== false)',
      },
    ],
    outcomes: ['crash'],
    pinned: [1, 4, 8],
  },
  {
    name: 'undecodable-request-committed',
    bug: 'A forwarded request is appended without being decoded, and no node can apply it.',
    origin: 'similar to etcd #13766, where one entry stopped all nodes that applied it',
    patches: [
      {
        file: 'packages/consensus/src/engine/runtime.ts',
        search: 'codec.check(peers.requireFitting(payload));',
        replace: 'void [codec, peers.requireFitting(payload)];',
      },
    ],
    options: { faults: ['hostile'] },
    pinned: [20],
  },
  {
    name: 'writes-from-non-members',
    bug: 'Requests are accepted from any sender that reaches the port, including non-members.',
    origin: 'a hazard of relying on the network adapter alone to check senders',
    patches: [
      {
        file: 'packages/consensus/src/rpc/server.ts',
        search: "if (method !== 'snapshot' && !this.#deps.group.status.membership.membership.nodes.has(from)) {",
        replace: 'if (from === 0) {',
      },
    ],
    options: { faults: ['hostile'] },
    pinned: [6],
  },
  {
    name: 'no-admission-control',
    bug: 'Requests are admitted regardless of the queue delay, and complete after their callers timed out.',
    origin: 'formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/engine/admission.ts',
        search: 'isTooLong ? queueDelayError(delayMs) : null',
        replace: 'null',
      },
    ],
    options: { faults: ['overload'], nodes: 3, intensity: 3 },
    outcomes: ['liveness'],
    pinned: [7],
  },
];

/** Bugs of what clients are told (§8). */
import type { Mutant } from '../mutant.ts';

const PROPOSALS = 'packages/consensus/src/engine/proposals.ts';

export const PROPOSAL_MUTANTS: readonly Mutant[] = [
  {
    name: 'proposals-resolved-twice',
    bug: 'An applied entry resolves its own proposal, and on another node one that waits at the same index in vain.',
    origin: '§8; kin of hashicorp/raft #145 and cockroach #1677, where a proposal had no answer or a wrong one',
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
    bug: 'A proposal whose time is over counts as not applied, although it stands in the log.',
    origin: '§8; etcd #17332, where a timeout reads like a refusal',
    patches: [
      {
        file: 'packages/consensus/src/engine/calls.ts',
        search: 'if (call?.mayHaveEffect === true)',
        replace: "if (call?.mayHaveEffect === true && call.awaited.countedAs !== 'request')",
      },
    ],
    pinned: [22, 9, 15],
  },
  {
    name: 'forwarded-proposal-sent-again',
    bug: 'A proposal for the leader is sent again when its answer is lost, and is applied twice.',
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
    name: 'placed-request-given-up',
    bug: 'What a leader has placed for another node counts as lost there as soon as another term begins, and is applied twice.',
    origin: 'this library, had it forgotten whose term counts',
    patches: [{ file: PROPOSALS, search: ' && term < applied.term', replace: '' }],
    pinned: [2],
  },
  {
    name: 'throwing-request-ends-the-cluster',
    bug: 'What the application throws for one committed request stops every node that applies it, now and after each restart.',
    origin: 'this library before its first release',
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
    name: 'nonsense-committed',
    bug: 'What a member hands in for its clients is appended unread, and no node can apply it.',
    origin: 'kin of etcd #13766, where one entry stopped all nodes that applied it',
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
    name: 'writes-of-strangers',
    bug: 'Requests are taken from whoever reaches the port, member or not.',
    origin: 'this library, had it no check of its own behind that of the network',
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
    name: 'excess-accepted',
    bug: 'Requests are taken however long others wait already, and are answered when nobody waits for them any more.',
    origin: 'this library, until requests counted from the call to the answer',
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

/** Bugs of elections: votes, terms and what keeps them apart (§5.2, §5.4.1, thesis §9.6). */
import type { Mutant } from '../mutant.ts';
import { repeatedFaults } from '../repeated-faults.ts';

const VOTE = 'packages/consensus/src/core/handler/vote.ts';
const BUMP_TERM = 'packages/consensus/src/core/role/follower.ts';

export const ELECTION_MUTANTS: readonly Mutant[] = [
  {
    name: 'majority-of-half',
    bug: 'Half of the voters count as a majority: with an even number of them, two majorities need not meet.',
    origin: '§5.2; openraft #1802 committed by counting what was no quorum',
    patches: [
      {
        file: 'packages/consensus/src/core/quorum.ts',
        search: 'return Math.floor(voters.length / 2) + 1;',
        replace: 'return Math.ceil(voters.length / 2);',
      },
    ],
    pinned: [16, 22, 15],
  },
  {
    name: 'vote-without-log-check',
    bug: 'A vote is granted whatever the log of the candidate holds.',
    origin: '§5.4.1',
    patches: [
      {
        file: VOTE,
        search: 'return compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
        replace: 'return lastLogId.index >= 0 || compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
      },
    ],
    pinned: [13, 4, 17],
  },
  {
    name: 'log-check-by-length',
    bug: 'The longer log counts as the more up to date, whatever the term of its last entry.',
    origin: '§5.4.1; hashicorp/raft pull 95 and liferaft pull 10 put such checks right',
    patches: [
      {
        file: VOTE,
        search: 'return compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
        replace: 'return compareLogIds({ ...lastLogId, term: 0 }, { ...core.state.log.lastLogId(), term: 0 }) >= 0;',
      },
    ],
    // A node that was cut off with a long tail of an old term comes back while the leader that followed is away.
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 2500,
        times: 8,
        faults: [
          [0, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 1000 }],
          [1000, { type: 'crash', target: 'leader', afterCalls: 0, downMs: 1000 }],
        ],
      }),
    },
    pinned: [5],
  },
  {
    name: 'vote-not-persisted',
    bug: 'A vote is remembered but not written: after a restart the node votes again in the same term.',
    origin: 'figure 2; hashicorp/raft #661',
    patches: [
      {
        file: VOTE,
        search: 'saveHardState(core, { term, votedFor: from })',
        replace: 'state.hardState = { ...state.hardState, votedFor: from }',
      },
    ],
    pinned: [19, 13, 20],
  },
  {
    name: 'vote-reply-before-persist',
    bug: 'The answer to a vote request leaves while the vote is still being written.',
    origin: 'figure 2: persistent state is updated before an answer',
    patches: [
      {
        file: VOTE,
        search: 'out.sendWhenDurable(from, response, replyId);',
        replace: "out.add({ type: 'send', to: from, message: response, replyId });",
      },
    ],
    pinned: [13, 21, 11],
  },
  {
    name: 'stale-vote-counted',
    bug: 'A vote that was granted in an earlier term counts in the current one.',
    origin: '§5.1',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/message.ts',
        search: 'if (message.term < term || ',
        replace: "if ((message.term < term && message.type !== 'vote-response') || ",
      },
    ],
    pinned: [68],
  },
  {
    name: 'pre-vote-updates-term',
    bug: 'A voter takes over the term that a pre-vote only asks about: a node that was removed unseats every leader.',
    origin: 'thesis §9.6; what pre-vote is to prevent: hashicorp/raft #411, openraft #1770',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/vote.ts',
        search: '  const { hardState, log } = core.state;\n  const isLive',
        replace:
          '  if (request.term > core.state.hardState.term) bumpTerm(core, from, request.term);\n' +
          '  const { hardState, log } = core.state;\n  const isLive',
      },
    ],
    pinned: [2],
  },
  {
    name: 'term-adopted-at-once',
    bug: 'A node adopts whatever term a message names, up to the last number there is: after it nobody can be elected.',
    origin: '§5.1 as it is written; this library, until a heartbeat with such a term stopped all nodes for good',
    patches: [
      {
        file: BUMP_TERM,
        search: 'becomeFollower(core, Math.min(term, reachable), null);\n  return term <= reachable;',
        replace: 'becomeFollower(core, term, null);\n  return reachable > 0;',
      },
    ],
    options: { faults: ['stranger'] },
    pinned: [7],
  },
  {
    name: 'claimant-takes-voter-for-fraud',
    bug: 'A node that claims to lead a term makes the one stop that knows its leader, as if a voter had voted twice.',
    origin: 'this library, until the heartbeat of a node that was no member stopped leaders and followers',
    patches: [
      {
        file: 'packages/consensus/src/core/role/follower.ts',
        search: 'if (membership.hasVoter(from)) {',
        replace: 'if (membership.hasVoter(from) || isKnown) {',
      },
    ],
    options: { faults: ['stranger'] },
    pinned: [4],
  },
  {
    name: 'take-over-by-anybody',
    bug: 'A node takes over when anybody tells it to: the votes for it override promises on which the leader relies.',
    origin: 'thesis §3.10 and §6.4.1 together; this library, for nodes that knew no leader',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/transfer.ts',
        search: 'leaderId === from || (leaderId === null && membership.hasVoter(from))',
        replace: 'leaderId === from || !membership.hasVoter(from)',
      },
    ],
    // The leader is cut off, and still has its lease.
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [1000, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 2000 }],
          [1001, { type: 'stranger', target: 'follower', claim: 'take-over', ahead: 0 }],
        ],
      }),
    },
    pinned: [8],
  },
  {
    name: 'take-over-for-anybody',
    bug: 'A voter forgets its promise to the leader when a vote request says that the leader asked for the election.',
    origin: 'thesis §3.10 and §4.2.3; this library, whoever said so and for whatever term',
    patches: [
      {
        file: VOTE,
        search: '!transfer || term !== hardState.term + 1 || !membership.hasVoter(from)',
        replace: '!transfer || !(membership.hasVoter(from) || from > 0)',
      },
    ],
    options: { faults: ['stranger'] },
    pinned: [13],
  },
];

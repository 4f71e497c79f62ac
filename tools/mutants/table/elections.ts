import { type AnyMutant, repeatedFaults } from '../mutant.ts';

const VOTE = 'packages/consensus/src/core/handler/vote.ts';
const BUMP_TERM = 'packages/consensus/src/core/role/follower.ts';

export const ELECTION_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'majority-of-half',
    bug: 'Half of the voters count as a majority, so two majorities of an even number need not intersect.',
    origin: '§5.2; openraft #1802 committed without a real quorum',
    patches: [
      {
        file: 'packages/consensus/src/core/quorum.ts',
        search: 'return Math.floor(voters.length / 2) + 1;',
        replace: 'return Math.ceil(voters.length / 2);',
      },
    ],
  },
  {
    name: 'vote-without-log-check',
    bug: 'A vote is granted without comparing the logs.',
    origin: '§5.4.1',
    patches: [
      {
        file: VOTE,
        search: 'return compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
        replace: 'return lastLogId.index >= 0 || compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
      },
    ],
  },
  {
    name: 'log-check-by-length',
    bug: 'The longer log counts as more up to date, regardless of its last term.',
    origin: '§5.4.1; hashicorp/raft pull 95 and liferaft pull 10 fixed such checks',
    patches: [
      {
        file: VOTE,
        search: 'return compareLogIds(lastLogId, core.state.log.lastLogId()) >= 0;',
        replace: 'return compareLogIds({ ...lastLogId, term: 0 }, { ...core.state.log.lastLogId(), term: 0 }) >= 0;',
      },
    ],
    // A partitioned node with a long tail from an old term returns while the next leader is unavailable.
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
  },
  {
    name: 'vote-not-persisted',
    bug: 'A vote is not persisted, so a restarted node votes again in the same term.',
    origin: 'figure 2; hashicorp/raft #661',
    patches: [
      {
        file: VOTE,
        search: 'saveHardState(core, { term, votedFor: from })',
        replace: 'state.hardState = { ...state.hardState, votedFor: from }',
      },
    ],
  },
  {
    name: 'vote-reply-before-persist',
    bug: 'A vote response is sent before the vote is durable.',
    origin: 'figure 2: persistent state is updated before responding',
    patches: [
      {
        file: VOTE,
        search: 'out.sendWhenDurable(from, response, replyId);',
        replace: "out.add({ type: 'send', to: from, message: response, replyId });",
      },
    ],
  },
  {
    name: 'stale-vote-counted',
    bug: 'A vote from an earlier term is counted in the current term.',
    origin: '§5.1',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/message.ts',
        search: 'isCurrentTerm = message.term === term;',
        replace: "isCurrentTerm = message.term === term || message.type === 'vote-response';",
      },
    ],
  },
  {
    name: 'pre-vote-updates-term',
    bug: 'A voter adopts the term of a pre-vote request, so a removed node can depose every leader.',
    origin: 'thesis §9.6; hashicorp/raft #411 and openraft #1770 show the disruption',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/vote.ts',
        search: '  const { hardState, log } = core.state;\n  const isLive',
        replace:
          '  if (request.term > core.state.hardState.term) bumpTerm(core, from, request.term);\n' +
          '  const { hardState, log } = core.state;\n  const isLive',
      },
    ],
  },
  {
    name: 'unbounded-term-jump',
    bug: 'A node adopts any term from a message, even the maximum, after which no leader can be elected.',
    origin: '§5.1 taken literally; formerly in this library, where one such heartbeat stopped all nodes',
    patches: [
      {
        file: BUMP_TERM,
        search: 'becomeFollower(core, Math.min(term, reachable), null);\n  return term <= reachable;',
        replace: 'becomeFollower(core, term, null);\n  return reachable > 0;',
      },
    ],
    options: { faults: ['non-member'] },
  },
  {
    name: 'false-leader-claim-stops-node',
    bug: 'A false claim to lead a term stops a node that knows the real leader, as if a voter had voted twice.',
    origin: 'formerly in this library, where a heartbeat from a non-member stopped leaders and followers',
    patches: [
      {
        file: 'packages/consensus/src/core/role/follower.ts',
        search: 'if (membership.hasVoter(from)) {',
        replace: 'if (membership.hasVoter(from) || isKnown) {',
      },
    ],
    options: { faults: ['non-member'] },
  },
  {
    name: 'timeout-now-from-any-node',
    bug: 'A node obeys TimeoutNow from any sender, and its election overrides the lease of the leader.',
    origin: 'thesis §3.10 with §6.4.1; formerly in this library, for nodes without a leader',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/transfer.ts',
        search: 'leaderId === null ? membership.hasVoter(from) : leaderId === from',
        replace: 'leaderId === from || !membership.hasVoter(from)',
      },
    ],
    // The leader is partitioned while its lease is still valid.
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [1000, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 2000 }],
          [1001, { type: 'non-member', target: 'follower', claim: 'take-over', ahead: 0 }],
        ],
      }),
    },
  },
  {
    name: 'transfer-flag-always-trusted',
    bug: 'A voter breaks its promise to the leader for any vote request that has the transfer flag.',
    origin: 'thesis §3.10 and §4.2.3; formerly in this library',
    patches: [
      {
        file: VOTE,
        search: '!transfer || term !== hardState.term + 1 || !membership.hasVoter(from)',
        replace: '!transfer || !(membership.hasVoter(from) || from > 0)',
      },
    ],
    options: { faults: ['non-member'] },
  },
];

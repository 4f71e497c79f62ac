/** Bugs of membership changes (§6, thesis §4). */

import type { Mutant } from '../mutant.ts';
import { repeatedFaults } from '../repeated-faults.ts';

const STATE = 'packages/consensus/src/core/membership/membership-state.ts';
const PEERS = 'packages/consensus/src/engine/peers.ts';
const CHURN = { faults: ['membership', 'partition', 'crash', 'partial'], intensity: 3 } as const;

export const MEMBERSHIP_MUTANTS: readonly Mutant[] = [
  {
    name: 'stale-append-response',
    bug: 'An answer to an append counts for a member that was removed, lost its disk and was added again meanwhile.',
    origin: 'tikv/raft-rs #571, and others in the survey drmingdrmer/raft-rejoin-bug',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/append-entries.ts',
        search: 'progress === undefined || progress.epoch !== response.epoch',
        replace: 'progress === undefined',
      },
      // The runtime closes the line to a member that leaves, and with it what is under way on it.
      {
        file: PEERS,
        search: '      replicator.close();\n      this.#replicators.delete(peer);',
        replace: '      this.#replicators.delete(peer);',
      },
      {
        file: PEERS,
        search: 'opened !== null && this.#replicators.get(peer) !== opened;',
        replace: 'opened !== null && this.#replicators.size === 0;',
      },
    ],
    options: {
      nodes: 3,
      durationMs: 10_000,
      schedule: repeatedFaults({
        everyMs: 10_000,
        times: 1,
        faults: [
          // Answers of node 3 under way for seconds, during which it is wiped, replaced, and added as a new node.
          [
            1000,
            {
              type: 'link',
              links: { type: 'from', targets: [3] },
              condition: { delayMinMs: 6000, delayMaxMs: 6000 },
              forMs: 400,
            },
          ],
          [1400, { type: 'disk-loss', target: 3, downMs: 300 }],
          [4500, { type: 'add-node', isVoter: false }],
        ],
      }),
    },
    pinned: [48],
  },
  {
    name: 'joint-commit-with-one-majority',
    bug: 'In a joint config an entry counts as committed when a majority of the new voters has it.',
    origin: '§6',
    patches: [
      {
        file: 'packages/consensus/src/core/quorum.ts',
        search: 'let lowest = Number.POSITIVE_INFINITY;\n  for (const voters of configs) {',
        replace: 'let lowest = Number.POSITIVE_INFINITY;\n  for (const voters of configs.slice(-1)) {',
      },
    ],
    pinned: [7],
  },
  {
    name: 'membership-effective-on-commit',
    bug: 'Votes and acknowledgements are counted by the committed membership, not by the latest one in the log.',
    origin: '§6: a server always uses the latest configuration in its log',
    patches: [
      {
        file: 'packages/consensus/src/core/role/commit.ts',
        search: 'const { configs } = state.membership.effective.membership;',
        replace:
          'const { committed, effective } = state.membership;\n' +
          '  const { configs } = (committed.logId.index === 0 ? effective : committed).membership;',
      },
      {
        file: 'packages/consensus/src/core/role/candidate.ts',
        search: 'quorumVote(membership.effective.membership.configs, role.ballot.votes)',
        replace:
          'quorumVote((membership.committed.logId.index === 0 ? membership.effective : membership.committed)' +
          '.membership.configs, role.ballot.votes)',
      },
    ],
    pinned: [14, 17, 9],
  },
  {
    name: 'membership-rollback-forgotten',
    bug: 'A membership stays effective although its entry was removed from the log again.',
    origin: '§6: a server must fall back to the configuration before',
    patches: [
      {
        file: STATE,
        search: 'this.#uncommitted = this.#uncommitted.filter((stored) => stored.logId.index < index);',
        replace: '',
      },
      {
        file: STATE,
        search: 'if (stored.logId.index <= index) {',
        replace: 'if (stored.logId.index < Math.min(0, index)) {',
      },
    ],
    options: CHURN,
    pinned: [17],
  },
  {
    name: 'removal-rollback-forgotten',
    bug: 'A follower that cuts an uncommitted removal off its log does not count the removed node as a voter again.',
    origin: '§6: a server must fall back to the configuration before',
    patches: [
      {
        file: STATE,
        search: 'this.#uncommitted = this.#uncommitted.filter((stored) => stored.logId.index < index);',
        replace:
          'const isRemoval = ({ membership }: StoredMembership): boolean =>\n' +
          '  (membership.configs.at(-1)?.length ?? 0) < (this.#committed.membership.configs[0]?.length ?? 0);\n' +
          'this.#uncommitted = this.#uncommitted.filter((stored) => stored.logId.index < index || isRemoval(stored));',
      },
      {
        file: STATE,
        search: 'if (stored.logId.index <= index) {',
        replace: 'if (stored.logId.index < Math.min(0, index)) {',
      },
    ],
    options: {
      nodes: 5,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          // A leader that nobody hears any more starts a removal.
          [500, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 2500 }],
          [510, { type: 'remove', target: 'follower' }],
        ],
      }),
    },
    pinned: [1],
  },
  {
    name: 'promoted-before-caught-up',
    bug: 'A learner gets its vote as soon as it is a member, with an empty log.',
    origin: 'thesis §4.2.1',
    patches: [
      {
        file: 'packages/consensus/src/cluster/members.ts',
        search: 'if (status.matchIndex < targetIndex)',
        replace: 'if (status.matchIndex < targetIndex) return true;\n    if (status.matchIndex < targetIndex)',
      },
    ],
    pinned: [4],
  },
  {
    name: 'learner-counted-in-quorum',
    bug: 'An acknowledgement of a learner counts as that of a voter.',
    origin: 'thesis §4.2.1; kin of hashicorp/raft #524, a non-voter that takes part in elections',
    patches: [
      {
        file: 'packages/consensus/src/core/role/commit.ts',
        search: 'const { configs } = state.membership.effective.membership;',
        replace: 'const configs = [[...state.membership.effective.membership.nodes.keys()]];',
      },
    ],
    pinned: [11, 22, 5],
  },
  {
    name: 'earlier-store-votes',
    bug: 'A node that joined anew takes itself for the voter that had its id before, by a membership of that time.',
    origin: 'this library, until its simulator found it (seed 300090)',
    patches: [
      {
        file: 'packages/consensus/src/core/membership/membership.ts',
        search: 'return isVoter(membership, id) && membership.nodes.get(id)?.instanceId === instanceId;',
        replace: "return isVoter(membership, id) && instanceId !== '';",
      },
    ],
    options: {
      nodes: 3,
      // The first entry has this node as the only voter, and the next one comes late.
      settings: { isGrownOneByOne: true, config: { maxPayloadEntries: 1, maxInflightAppends: 1 } },
      durationMs: 10_000,
      schedule: repeatedFaults({
        everyMs: 10_000,
        times: 1,
        faults: [
          // The first node is wiped, replaced under its id, and hears little while it catches up.
          [1500, { type: 'disk-loss', target: 1, downMs: 100 }],
          [2000, { type: 'link', links: { type: 'to', targets: [1] }, condition: { lossRate: 0.8 }, forMs: 8000 }],
        ],
      }),
    },
    pinned: [510],
  },
  {
    name: 'replaced-store-counts',
    bug: 'A member is known by its id alone: with an empty disk in place of its own it votes, and what it lacks is lost.',
    origin: 'this library, in clusters formed by `initialize`; the survey drmingdrmer/raft-rejoin-bug has others',
    patches: [
      {
        file: 'packages/consensus/src/cluster/identity.ts',
        search: 'if (envelope.toInstanceId !== instanceId)',
        replace: "if (envelope.toInstanceId === '')",
      },
      {
        file: 'packages/consensus/src/core/membership/membership.ts',
        search: 'return isVoter(membership, id) && membership.nodes.get(id)?.instanceId === instanceId;',
        replace: "return isVoter(membership, id) && instanceId !== '';",
      },
    ],
    options: {
      nodes: 3,
      durationMs: 10_000,
      schedule: repeatedFaults({
        everyMs: 10_000,
        times: 1,
        faults: [
          // One voter misses what is written; when it is back, the second has a new disk and the third is away.
          [1000, { type: 'crash', target: 3, afterCalls: 0, downMs: 2000 }],
          [2800, { type: 'disk-loss', target: 2, downMs: 100 }],
          [2900, { type: 'crash', target: 1, afterCalls: 0, downMs: 5000 }],
        ],
      }),
    },
    pinned: [1],
  },
  {
    name: 'absent-founders-ignored',
    bug: 'A cluster is formed by those that answer: whoever is cut off meanwhile forms another one.',
    origin: 'this library, while a first node formed its cluster without asking anybody',
    patches: [
      {
        file: 'packages/consensus/src/cluster/auto-bootstrap.ts',
        search: "'failure' in result ? result.failure : problemOf",
        replace: "'failure' in result ? null : problemOf",
      },
      {
        file: 'packages/consensus/src/cluster/auto-bootstrap.ts',
        search: 'return unreached.length === 0 ? null :',
        replace: 'return unreached.length >= 0 ? null :',
      },
    ],
    pinned: [12],
  },
];

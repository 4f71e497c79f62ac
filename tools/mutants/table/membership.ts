/** Bugs of membership changes (§6, thesis §4). */

import type { AnyMutant } from '../mutant.ts';
import { repeatedFaults } from '../mutant.ts';

const STATE = 'packages/consensus/src/core/membership/membership-state.ts';
const PEERS = 'packages/consensus/src/engine/replication/peers.ts';
const CHURN = { faults: ['membership', 'partition', 'crash', 'partial'], intensity: 3 } as const;

export const MEMBERSHIP_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'stale-append-response',
    bug: 'A delayed append response counts for a member that has since been removed, wiped and added again.',
    origin: 'tikv/raft-rs #571, and others in the survey drmingdrmer/raft-rejoin-bug',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/append-entries.ts',
        search: 'progress === undefined || progress.epoch !== response.epoch',
        replace: 'progress === undefined',
      },
      // The engine closes the connection to a removed member, which also drops its in-flight messages.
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
          // Responses from node 3 are delayed for seconds, during which it is wiped, removed and added as a new node.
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
  },
  {
    name: 'joint-commit-with-one-majority',
    bug: 'In a joint config, an entry is committed by a majority of the new voters alone.',
    origin: '§6',
    patches: [
      {
        file: 'packages/consensus/src/core/quorum.ts',
        search: 'let lowest = Number.POSITIVE_INFINITY;\n  for (const voters of configs) {',
        replace: 'let lowest = Number.POSITIVE_INFINITY;\n  for (const voters of configs.slice(-1)) {',
      },
    ],
  },
  {
    name: 'membership-effective-on-commit',
    bug: 'Votes and acknowledgements are counted using the committed membership instead of the latest one.',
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
  },
  {
    name: 'membership-rollback-forgotten',
    bug: 'A membership stays effective after its entry is truncated.',
    origin: '§6: a server must fall back to the previous configuration',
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
  },
  {
    name: 'removal-rollback-forgotten',
    bug: 'A follower that truncates an uncommitted removal does not restore the removed voter.',
    origin: '§6: a server must fall back to the previous configuration',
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
          // The leader is cut off while the responses that confirm a removal are in flight, so only it appends the entry.
          [400, { type: 'link', links: { type: 'all' }, condition: { delayMinMs: 40, delayMaxMs: 40 }, forMs: 400 }],
          [510, { type: 'remove', target: 'follower' }],
          [560, { type: 'partition', side: ['leader'], isOneWay: true, forMs: 2500 }],
        ],
      }),
    },
  },
  {
    name: 'promoted-before-caught-up',
    bug: 'A learner is promoted as soon as it is added, with an empty log.',
    origin: 'thesis §4.2.1',
    patches: [
      {
        file: 'packages/consensus/src/node/membership/members.ts',
        search: 'if (status.matchIndex < targetIndex)',
        replace: 'if (status.matchIndex < targetIndex) return true;\n    if (status.matchIndex < targetIndex)',
      },
    ],
  },
  {
    name: 'learner-counted-in-quorum',
    bug: 'An acknowledgement from a learner counts towards the quorum.',
    origin: 'thesis §4.2.1; similar to hashicorp/raft #524, where a non-voter took part in elections',
    patches: [
      {
        file: 'packages/consensus/src/core/role/commit.ts',
        search: 'const { configs } = state.membership.effective.membership;',
        replace: 'const configs = [[...state.membership.effective.membership.nodes.keys()]];',
      },
    ],
  },
  {
    name: 'wiped-node-uses-old-membership',
    bug: 'A wiped node that rejoins reads an old membership, and acts as the voter that had its ID then.',
    origin: 'formerly in this library, found by the simulator (seed 300090)',
    patches: [
      {
        file: 'packages/consensus/src/core/membership/membership.ts',
        search: 'return isVoter(membership, id) && membership.nodes.get(id)?.instanceId === instanceId;',
        replace: "return isVoter(membership, id) && instanceId !== '';",
      },
      // An empty node would otherwise start from a snapshot, and never read the old membership.
      {
        file: 'packages/consensus/src/core/leader/replication.ts',
        search: 'return nextIndex <= 2 && state.hasAppliedRequests;',
        replace: 'return nextIndex <= 0 && state.hasAppliedRequests;',
      },
    ],
    options: {
      nodes: 3,
      // The first entry has this node as the only voter, and the second entry arrives late.
      settings: {
        isGrownOneByOne: true,
        latencyMaxMs: 1,
        syncMaxMs: 1,
        config: {
          maxPayloadEntries: 1,
          maxInflightAppends: 1,
          snapshotLogsSinceLast: 0,
          snapshotLogBytesSinceLast: 0,
          electionTimeoutMinMs: 120,
          electionTimeoutMaxMs: 240,
          heartbeatIntervalMs: 40,
          rpcTimeoutMs: 120,
        },
      },
      durationMs: 5000,
      schedule: repeatedFaults({
        everyMs: 10_000,
        times: 1,
        faults: [
          // The first node is wiped, re-added under its ID, and loses half of its messages while it catches up.
          [1500, { type: 'disk-loss', target: 1, downMs: 100 }],
          [1500, { type: 'link', links: { type: 'to', targets: [1] }, condition: { lossRate: 0.5 }, forMs: 8000 }],
        ],
      }),
    },
  },
  {
    name: 'instance-id-ignored',
    bug: 'A member is identified by its node ID alone, so it votes with a wiped disk and entries are lost.',
    origin: 'formerly in this library, with `initialize`; others are in the survey drmingdrmer/raft-rejoin-bug',
    patches: [
      {
        file: 'packages/consensus/src/engine/identity.ts',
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
          // One voter misses some writes. When it returns, the second has a new disk and the third is unavailable.
          [1000, { type: 'crash', target: 3, afterCalls: 0, downMs: 2000 }],
          [2800, { type: 'disk-loss', target: 2, downMs: 100 }],
          [2900, { type: 'crash', target: 1, afterCalls: 0, downMs: 5000 }],
        ],
      }),
    },
  },
  {
    name: 'bootstrap-without-all-peers',
    bug: 'The reachable peers bootstrap a cluster, so partitioned peers bootstrap a second one.',
    origin: 'formerly in this library, where the first node bootstrapped without contacting its peers',
    patches: [
      {
        file: 'packages/consensus/src/node/membership/auto-bootstrap.ts',
        search: "'failure' in result ? failureOf(result, isStarting) : problemOf",
        replace: "'failure' in result ? null : problemOf",
      },
      {
        file: 'packages/consensus/src/node/membership/auto-bootstrap.ts',
        search: 'return unreached.length === 0 ? null :',
        replace: 'return unreached.length >= 0 ? null :',
      },
    ],
  },
];

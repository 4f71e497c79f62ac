/** Bugs of linearizable reads (thesis §6.4). */
import type { FaultAction } from '../../simulator/schedule/fault-item.ts';
import type { SimSettings } from '../../simulator/settings.ts';
import type { Mutant, SeedOptions } from '../mutant.ts';
import { repeatedFaults } from '../mutant.ts';

/** Delays the messages to the leader. */
const SLOW_TO_LEADER: FaultAction = {
  type: 'link',
  links: { type: 'to', targets: ['leader'] },
  condition: { delayMinMs: 1200, delayMaxMs: 1500 },
  forMs: 3200,
};

/** The leader's messages are dropped, so the others elect a new one while it still receives their delayed responses. */
const LEADER_UNHEARD: FaultAction = { type: 'partition', side: ['leader'], isOneWay: true, forMs: 2200 };

/** Many clients read and write one value, and every leader uses its lease for as long as possible. */
const BUSY_LEASES: Partial<SimSettings> = {
  nodes: 3,
  clients: 6,
  thinkMs: 20,
  readShare: 0.5,
  registers: 1,
  lists: 0,
  timeoutFactors: [1, 4],
  config: { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600, heartbeatIntervalMs: 60, leaseReads: true },
};

/** The nodes differ in `leaseReads`, and the followers of a partitioned leader are told that it is gone. */
const FALSE_HINTS: SeedOptions = {
  settings: {
    ...BUSY_LEASES,
    config: { ...BUSY_LEASES.config, leaseReads: false },
    leaseReadsRate: 0.5,
    goneHintRate: 1,
    latencyMaxMs: 1,
    syncMaxMs: 0.5,
    readShare: 0.8,
  },
  schedule: repeatedFaults({
    everyMs: 2000,
    times: 10,
    faults: [[1000, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 800 }]],
  }),
};

export const READ_MUTANTS: readonly Mutant[] = [
  {
    name: 'lease-read-after-stall',
    bug: 'A lease starts when a response is read, not when the round was sent, so stale responses renew it.',
    origin: 'thesis §6.4.1; tikv #10011, on leases and process pauses',
    patches: [
      {
        file: 'packages/consensus/src/core/leader/lease.ts',
        search: 'promiseEndMs(core, leader.rounds.sentMs(round), promiseMs)',
        replace: 'promiseEndMs(core, core.time.nowMs, promiseMs)',
      },
    ],
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [0, SLOW_TO_LEADER],
          [1000, LEADER_UNHEARD],
          [1000, { type: 'stall', target: 'leader', forMs: 900 }],
        ],
      }),
    },
  },
  {
    name: 'promise-shortened-by-restart',
    bug: 'A voter that restarts with a shorter election timeout forgets its longer promise not to vote.',
    origin: 'thesis §6.4.1; a rolling change of the timeouts',
    patches: [
      {
        file: 'packages/consensus/src/core/state.ts',
        search: 'nowMs + init.hardState.promiseMs',
        replace: 'nowMs + electionTimeoutMinMs',
      },
    ],
    options: {
      settings: BUSY_LEASES,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [1000, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 2800 }],
          [1000, { type: 'restart', target: 'follower', downMs: 0 }],
          [1010, { type: 'restart', target: 'follower', downMs: 0 }],
        ],
      }),
    },
  },
  {
    name: 'vote-despite-live-leader',
    bug: 'A voter with a live leader votes for another candidate while that leader serves lease reads.',
    origin: 'thesis §4.2.3 and §6.4.1: a lease relies on voters withholding their votes',
    patches: [
      {
        file: 'packages/consensus/src/core/role/transition.ts',
        search: 'return time.nowMs < state.promisedUntilMs;',
        replace: 'return time.nowMs < Math.min(state.promisedUntilMs, 0);',
      },
    ],
    options: {
      // With few writes, the candidate's log is often as up to date as the voter's.
      settings: { ...BUSY_LEASES, thinkMs: 100, readShare: 0.97, timeoutFactors: [1] },
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [
            0,
            {
              type: 'link',
              links: { type: 'between', a: 'leader', b: 'follower' },
              condition: { isCut: true },
              forMs: 3000,
            },
          ],
        ],
      }),
    },
  },
  {
    name: 'lease-on-revocable-promise',
    bug: 'A voter without `leaseReads` supports a lease, although a false hint makes it vote early.',
    origin: 'thesis §6.4.1; a rolling change of `leaseReads`',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/early-election.ts',
        search: 'options.leaseReads ? options.electionTimeoutMinMs : 0',
        replace: 'options.electionTimeoutMinMs',
      },
    ],
    options: FALSE_HINTS,
  },
  {
    name: 'early-election-despite-lease',
    bug: 'A voter with `leaseReads` drops its promise after a false hint that the leader is gone.',
    origin: 'thesis §6.4.1: a refused connection does not prove that a lease has ended',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/early-election.ts',
        search: 'mayProtectLease = options.leaseReads || ',
        replace: 'mayProtectLease = ',
      },
    ],
    options: FALSE_HINTS,
  },
  {
    name: 'lease-without-drift-margin',
    bug: 'A leader with a slow clock uses its lease for the full duration that faster voters promised.',
    origin: 'thesis §6.4.1 on bounded clock drift; TiKV leases end 10 % early',
    patches: [
      {
        file: 'packages/consensus/src/core/leader/lease.ts',
        search: 'return fromMs + promiseMs * (1 - options.clockDriftBound);',
        replace: 'return fromMs + promiseMs * (1 - Math.min(options.clockDriftBound, 0));',
      },
    ],
    options: {
      settings: {
        ...BUSY_LEASES,
        // Long, equal promises that differ only by clock drift, followed by an immediate election.
        config: { electionTimeoutMinMs: 3000, electionTimeoutMaxMs: 3010, heartbeatIntervalMs: 300, leaseReads: true },
        timeoutFactors: [1],
        latencyMaxMs: 1,
        syncMaxMs: 0.5,
        thinkMs: 5,
        driftMax: 0.04,
      },
      durationMs: 40_000,
      schedule: repeatedFaults({
        everyMs: 10_000,
        times: 4,
        faults: [[0, { type: 'partition', side: ['leader'], isOneWay: false, forMs: 6000 }]],
      }),
    },
  },
  {
    name: 'lease-kept-after-transfer',
    bug: 'A leader keeps serving lease reads after it has sent TimeoutNow.',
    origin: 'thesis §3.10 with §6.4.1; TiKV suspends its lease during a transfer',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/transfer.ts',
        search: '  leader.isLeaseRevoked = true;\n',
        replace: '',
      },
    ],
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 2000,
        times: 10,
        faults: [
          [0, { ...SLOW_TO_LEADER, condition: { delayMinMs: 150, delayMaxMs: 200 }, forMs: 1500 }],
          [500, { type: 'transfer', to: null }],
        ],
      }),
    },
  },
  {
    name: 'read-index-without-own-commit',
    bug: 'A new leader uses its commit index as the read index before committing an entry of its own term.',
    origin: 'thesis §6.4; etcd #7331',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/read-index.ts',
        search: 'return Math.max(core.state.commitIndex, leader.blankIndex);',
        replace: 'return Math.max(core.state.commitIndex, Math.min(leader.blankIndex, 0));',
      },
    ],
  },
  {
    name: 'read-index-by-earlier-round',
    bug: 'Any heartbeat response confirms pending reads, even one for a round sent before they arrived.',
    origin: 'thesis §6.4; similar to etcd #20418, where late responses confirmed newer reads',
    patches: [
      {
        file: 'packages/consensus/src/core/leader/lease.ts',
        search: 'progress.ackedRound = round;',
        replace: 'progress.ackedRound = leader.rounds.current;',
      },
    ],
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [
          [0, SLOW_TO_LEADER],
          [1000, LEADER_UNHEARD],
        ],
      }),
    },
  },
  {
    name: 'read-index-without-quorum',
    bug: 'The follower that requests a read index confirms the leader, even if the two are not a quorum.',
    origin: 'thesis §6.4; this shortcut is safe only with at most three voters',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/read-index.ts',
        search: '&& isQuorumWith(core, requester.peer)',
        replace: '&& isQuorumWith.length > 0',
      },
    ],
    options: {
      nodes: 5,
      settings: { ...BUSY_LEASES, nodes: 5, config: { ...BUSY_LEASES.config, checkQuorum: false } },
      schedule: repeatedFaults({
        everyMs: 4000,
        times: 5,
        faults: [[0, { type: 'partition', side: ['leader', 'follower'], isOneWay: false, forMs: 3000 }]],
      }),
    },
  },
  {
    name: 'read-within-apply',
    bug: 'A query runs while an asynchronous state machine is in the middle of a request.',
    origin: '§8: a read sees the state between two entries; formerly in this library',
    patches: [
      {
        file: 'packages/consensus/src/engine/apply/apply-queue.ts',
        search: 'this.startedMs === null ?',
        replace: '!Number.isNaN(this.startedMs) ?',
      },
    ],
  },
];

/** Bugs of linearizable reads (thesis §6.4). */
import type { FaultAction } from '../../simulator/schedule/fault-item.ts';
import type { SimSettings } from '../../simulator/settings.ts';
import type { Mutant } from '../mutant.ts';
import { repeatedFaults } from '../repeated-faults.ts';

/** What the leader hears is old. */
const SLOW_TO_LEADER: FaultAction = {
  type: 'link',
  links: { type: 'to', targets: ['leader'] },
  condition: { delayMinMs: 1200, delayMaxMs: 1500 },
  forMs: 3200,
};

/** The others hear nothing of the leader and elect another one; the leader goes on hearing what they said before. */
const LEADER_UNHEARD: FaultAction = { type: 'partition', side: ['leader'], isOneWay: true, forMs: 2200 };

/** Many clients read and write one value, and every leader reads by its lease for as long as it may. */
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

export const READ_MUTANTS: readonly Mutant[] = [
  {
    name: 'lease-read-after-stall',
    bug: 'The lease starts when an answer is read, not when the round was sent: a leader that slept renews it by old mail.',
    origin: 'thesis §6.4.1; tikv #10011: leases and pauses of the process',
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
    pinned: [21, 15, 9],
  },
  {
    name: 'promise-shortened-by-restart',
    bug: 'A voter that restarts with a shorter election timeout keeps still for that, not for what it promised before.',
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
    pinned: [12],
  },
  {
    name: 'vote-beside-live-leader',
    bug: 'A voter that hears its leader votes for a candidate that does not, while the leader reads by its lease.',
    origin: 'thesis §4.2.3 and §6.4.1: a lease rests on voters that keep still',
    patches: [
      {
        file: 'packages/consensus/src/core/role/transition.ts',
        search: 'return time.nowMs < state.promisedUntilMs;',
        replace: 'return time.nowMs < Math.min(state.promisedUntilMs, 0);',
      },
    ],
    options: {
      // So few writes that the candidate's log is often as long as that of the voter.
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
    pinned: [5],
  },
  {
    name: 'lease-without-drift-margin',
    bug: 'A leader whose clock is slow reads by its lease for as long as the voters promised by their faster ones.',
    origin: 'thesis §6.4.1: clocks that drift apart by a bound; TiKV leases end a tenth early',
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
        // Long promises of equal length, which differ by clocks alone, and an election at once when they are over.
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
    pinned: [11],
  },
  {
    name: 'lease-kept-after-transfer',
    bug: 'A leader goes on reading by its lease after it told another node to campaign at once.',
    origin: 'thesis §3.10 and §6.4.1 together; TiKV suspects its lease during a transfer',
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
    pinned: [1],
  },
  {
    name: 'read-index-without-own-commit',
    bug: 'A new leader takes its commit index as read index before it committed an entry of its own term.',
    origin: 'thesis §6.4; etcd #7331',
    patches: [
      {
        file: 'packages/consensus/src/core/handler/read-index.ts',
        search: 'return Math.max(core.state.commitIndex, leader.blankIndex);',
        replace: 'return Math.max(core.state.commitIndex, Math.min(leader.blankIndex, 0));',
      },
    ],
    pinned: [2],
  },
  {
    name: 'read-index-by-earlier-round',
    bug: 'Any answer to a heartbeat confirms the reads that wait, also to a round that was sent before they came.',
    origin: 'thesis §6.4; kin of etcd #20418, where late answers confirmed newer reads',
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
    pinned: [104],
  },
  {
    name: 'read-index-by-asker-alone',
    bug: 'The follower that asks for a read index confirms the leader, also where the two are no quorum.',
    origin: 'thesis §6.4; this library, had it thought of three voters only',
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
    pinned: [1],
  },
  {
    name: 'read-within-apply',
    bug: 'A query runs while a state machine that works asynchronously is in the middle of a request.',
    origin: '§8: a read sees the state between two entries; this library did not keep to it',
    patches: [
      {
        file: 'packages/consensus/src/apply/apply-queue.ts',
        search: 'if (this.startedMs !== null) {',
        replace: 'if (Number.isNaN(this.startedMs)) {',
      },
    ],
    pinned: [2],
  },
];

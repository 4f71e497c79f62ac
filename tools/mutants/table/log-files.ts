/** Bugs in the write-ahead log. */
import type { Mutant } from '../mutant.ts';
import { repeatedFaults } from '../mutant.ts';

const FOLDER = 'packages/consensus/src/adapters/storage/wal';
const LOG_LOSS = 'packages/consensus/src/core/role/log-loss.ts';

export const LOG_FILES_MUTANTS: readonly Mutant[] = [
  {
    name: 'log-write-not-awaited',
    bug: 'The write-ahead log acknowledges a write before it is durable.',
    origin: 'figure 2: persistent state is updated before responding',
    patches: [
      {
        file: `${FOLDER}/segment-writer.ts`,
        search: 'await segment.file.write(this.#offset, bytes);',
        replace: 'segment.file.write(this.#offset, bytes.slice()).catch(() => undefined);',
      },
    ],
  },
  {
    name: 'log-segment-without-vote',
    bug: 'A new log segment omits the vote, and the segment that contains it is recycled.',
    origin: '§5.2: one vote per term',
    patches: [
      {
        file: `${FOLDER}/log-image.ts`,
        search: "      { type: 'hard-state', hardState },\n",
        replace: "      { type: 'hard-state', hardState: { ...hardState, votedFor: null } },\n",
      },
    ],
  },
  {
    name: 'vote-after-corrupt-tail',
    bug: 'The vote of a node that discarded a corrupt last write counts like any other.',
    origin: 'Alagappan et al., FAST 2018; nats-server issue 7549',
    patches: [
      {
        file: LOG_LOSS,
        search: 'hasGranted(id) && covers(lossMarks.get(id))',
        replace: 'hasGranted(id) && (covers(lossMarks.get(id)) || true)',
      },
    ],
    // Only the leader and one follower have the newest entries. That follower loses them, and the leader goes down.
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 6000,
        times: 3,
        faults: [
          [0, { type: 'crash', target: 'follower', afterCalls: 0, downMs: 200 }],
          [150, { type: 'tail-loss', target: 'follower', fault: 'zero', downMs: 50 }],
          [150, { type: 'crash', target: 'leader', afterCalls: 0, downMs: 4000 }],
        ],
      }),
    },
  },
  {
    name: 'vote-after-rollback',
    bug: 'A follower ignores a heartbeat that names an entry which it acknowledged but no longer has.',
    origin: 'etcd stops here: "tocommit is out of range. Was the raft log corrupted, truncated, or lost?"',
    patches: [
      {
        file: LOG_LOSS,
        search: 'if (!hasEntry(core, acknowledged)) {',
        replace: 'if (!hasEntry(core, acknowledged) && term < 0) {',
      },
    ],
    options: {
      nodes: 3,
      schedule: repeatedFaults({
        everyMs: 6000,
        times: 3,
        faults: [
          [0, { type: 'crash', target: 'follower', afterCalls: 0, downMs: 1100 }],
          [10, { type: 'rollback', target: 'follower', forMs: 500 }],
          [1000, { type: 'crash', target: 'leader', afterCalls: 0, downMs: 4000 }],
        ],
      }),
    },
  },
];

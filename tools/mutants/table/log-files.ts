/** Bugs of the log in files. */
import type { Mutant } from '../mutant.ts';

const FOLDER = 'packages/consensus/src/storage/log-files';

export const LOG_FILES_MUTANTS: readonly Mutant[] = [
  {
    name: 'log-write-not-awaited',
    bug: 'The log in files acknowledges a write that is still on its way to the disk.',
    origin: 'figure 2: persistent state is updated before an answer',
    patches: [
      {
        file: `${FOLDER}/segment-writer.ts`,
        search: 'await segment.file.write(this.#offset, bytes);',
        replace: 'segment.file.write(this.#offset, bytes.slice()).catch(() => undefined);',
      },
    ],
    pinned: [14],
  },
  {
    name: 'log-segment-without-vote',
    bug: 'A new segment of the log does not say for whom the node has voted, and the one that does is given back.',
    origin: '§5.2: one vote for each term',
    patches: [
      {
        file: `${FOLDER}/log-image.ts`,
        search: "      { type: 'hard-state', hardState },\n",
        replace: "      { type: 'hard-state', hardState: { ...hardState, votedFor: null } },\n",
      },
    ],
    pinned: [4],
  },
];

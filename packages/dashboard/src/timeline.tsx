/** Recent events of the leader or of this node, newest first. */
import { useState } from 'preact/hooks';
import { adviceOfEvent } from './advice.ts';
import { formatTime } from './format.ts';
import { Prose } from './prose.tsx';
import type { Watched } from './watched.ts';

const WORDS = { debug: '', info: '', warn: 'Warning', error: 'Error' } as const;

export function Timeline({ watched }: { readonly watched: Watched }) {
  const [wantsOwn, setWantsOwn] = useState(false);
  const { status, leader } = watched.latest;
  const hasChoice = leader !== null && leader.status.nodeId !== status.nodeId;
  const shown = hasChoice && !wantsOwn ? watched.leader : watched.own;
  const lines = shown.history.toReversed();
  return (
    <section aria-labelledby="happened">
      <div class="bar">
        <h2 id="happened">Recent events</h2>
        {hasChoice && (
          <div class="choice">
            <button type="button" aria-pressed={!wantsOwn} onClick={() => setWantsOwn(false)}>
              Leader
            </button>
            <button type="button" aria-pressed={wantsOwn} onClick={() => setWantsOwn(true)}>
              This node
            </button>
          </div>
        )}
      </div>
      {lines.length === 0 && <p class="quiet">Nothing since the node started.</p>}
      <ol class="timeline">
        {lines.map(({ number, atMs, level, message }) => (
          <li key={number} class={level}>
            <time dateTime={new Date(atMs).toISOString()} title={new Date(atMs).toString()}>
              {formatTime(atMs)}
            </time>
            <span>
              {WORDS[level] !== '' && <strong>{WORDS[level]} </strong>}
              <Prose text={adviceOfEvent(message)} />
            </span>
          </li>
        ))}
      </ol>
    </section>
  );
}

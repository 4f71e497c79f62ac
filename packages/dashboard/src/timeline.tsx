/** Recent events, newest first. */
import type { StatusUpdate } from 'zlayer-consensus/operations';

const WORDS = { debug: '', info: '', warn: 'Warning: ', error: 'Error: ' } as const;

export function Timeline({ history }: Pick<StatusUpdate, 'history'>) {
  const lines = [...history].reverse();
  return (
    <section aria-labelledby="happened">
      <h2 id="happened">Recent events</h2>
      {lines.length === 0 && <p class="quiet">Nothing since the node started.</p>}
      <ol class="timeline">
        {lines.map(({ number, atMs, level, message }) => (
          <li key={number} class={level}>
            <time dateTime={new Date(atMs).toISOString()}>{new Date(atMs).toLocaleTimeString()}</time>
            <span>
              <span class="hidden">{WORDS[level]}</span>
              {message}
            </span>
          </li>
        ))}
      </ol>
    </section>
  );
}

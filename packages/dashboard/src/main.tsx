/** The dashboard: prompts for a token if one is needed, then displays the node's status stream. */
import { render } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { StatusUpdate } from 'zlayer-consensus/operations';
import { ClusterPage } from './cluster-page.tsx';
import './style.css';
import { readUpdates, Unauthorized } from './updates.ts';

/** The delay before reconnecting to a node that did not respond. */
const RETRY_MS = 1000;

interface Watched {
  readonly updates: readonly StatusUpdate[];
  readonly history: StatusUpdate['history'];
  readonly isAnswering: boolean;
  readonly needsToken: boolean;
}

/** Two minutes of updates are retained for the chart. */
const UPDATES_MAX = 121;
const HISTORY_MAX = 200;

const NOTHING_YET: Watched = { updates: [], history: [], isAnswering: true, needsToken: false };

function App() {
  const [token, setToken] = useState<string | null>(null);
  const [watched, setWatched] = useState(NOTHING_YET);
  useEffect(() => {
    const leaving = new AbortController();
    void follow(token, leaving.signal, setWatched);
    return () => leaving.abort();
  }, [token]);
  const { updates, history, isAnswering, needsToken } = watched;
  if (needsToken) {
    return <TokenForm isWrong={token !== null} onToken={setToken} />;
  }
  const latest = updates.at(-1);
  if (latest === undefined) {
    return <p class="wait">{isAnswering ? 'Connecting to the node …' : 'This node is not responding.'}</p>;
  }
  return <ClusterPage latest={latest} updates={updates} history={history} isAnswering={isAnswering} token={token} />;
}

async function follow(
  token: string | null,
  signal: AbortSignal,
  set: (change: (before: Watched) => Watched) => void,
): Promise<void> {
  while (!signal.aborted) {
    try {
      let isFirst = true;
      for await (const update of liveUpdates(token, signal)) {
        const isAgain = isFirst;
        isFirst = false;
        set(({ updates, history }) => ({
          updates: [...updates, update].slice(-UPDATES_MAX),
          // A new stream begins with the node's whole history.
          history: [...(isAgain ? [] : history), ...update.history].slice(-HISTORY_MAX),
          isAnswering: true,
          needsToken: false,
        }));
      }
    } catch (error) {
      if (signal.aborted) {
        return;
      }
      if (error instanceof Unauthorized) {
        set(() => ({ ...NOTHING_YET, needsToken: true }));
        return;
      }
    }
    set((before) => ({ ...before, isAnswering: false }));
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** A node sends an update every second. A paused node or a lost machine does not close the connection. */
const SILENCE_MS = 5000;

/** Fails if the node stops sending updates. */
async function* liveUpdates(token: string | null, signal: AbortSignal): AsyncGenerator<StatusUpdate> {
  const silence = new AbortController();
  const startTimer = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let timer = startTimer();
  try {
    for await (const update of readUpdates(token, AbortSignal.any([signal, silence.signal]))) {
      clearTimeout(timer);
      timer = startTimer();
      yield update;
    }
  } finally {
    clearTimeout(timer);
  }
}

function TokenForm({ isWrong, onToken }: { readonly isWrong: boolean; readonly onToken: (token: string) => void }) {
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault();
    const { value } = (event.currentTarget as HTMLFormElement).elements.namedItem('token') as HTMLInputElement;
    onToken(value.trim());
  };
  return (
    <form class="token" onSubmit={onSubmit}>
      <h1>Cluster</h1>
      <input name="cluster" autocomplete="username" value={location.host} hidden />
      <label for="token">Cluster token or read-only token</label>
      <input id="token" name="token" type="password" autocomplete="current-password" required autofocus />
      {isWrong && <p role="alert">The node rejected this token.</p>}
      <button type="submit">Show</button>
      <p class="quiet">It stays in this page until you close or reload it.</p>
    </form>
  );
}

const root = document.getElementById('app');
if (root !== null) {
  render(<App />, root);
}

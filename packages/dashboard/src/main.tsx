/** The dashboard: prompts for a token if one is needed, then displays the node's status stream. */
import { render } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { StatusUpdate } from 'zlayer-consensus/operations';
import { ClusterPage } from './cluster-page.tsx';
import './style.css';
import { loadToken, storeToken, TokenForm } from './token.tsx';
import { Rejected, readUpdates } from './updates.ts';
import { accumulate, type Watched } from './watched.ts';

/** The delay before reconnecting to a node that did not respond. */
const RETRY_MS = 1000;

type Connection =
  | { readonly type: 'connecting' }
  | { readonly type: 'rejected'; readonly problem: string | null }
  | { readonly type: 'answering'; readonly watched: Watched }
  /** The node has stopped responding. `silentMs` is the time since its last update. */
  | { readonly type: 'silent'; readonly watched: Watched | null; readonly silentMs: number };

function App() {
  // The token is wrapped in an object, so that submitting the same token again changes the state and reconnects.
  const [session, setSession] = useState(() => ({ token: loadToken() }));
  const [connection, setConnection] = useState<Connection>({ type: 'connecting' });
  const { token } = session;
  useEffect(() => {
    const leaving = new AbortController();
    storeToken(token);
    void follow(token, leaving.signal, setConnection);
    return () => leaving.abort();
  }, [session]);
  const signOut = (): void => {
    setConnection({ type: 'connecting' });
    setSession({ token: null });
  };
  // The browser may keep a page that the user leaves in memory, and resume it on Back. See `loadToken`.
  useEffect(() => addEventListener('pagehide', ({ persisted }) => persisted && signOut()), []);
  if (connection.type === 'rejected') {
    return <TokenForm problem={connection.problem} onToken={(next) => setSession({ token: next })} />;
  }
  if (connection.type === 'connecting' || connection.watched === null) {
    return (
      <div class="wait">
        <p>{connection.type === 'connecting' ? 'Connecting …' : 'This node is not responding.'}</p>
        {connection.type === 'silent' && token !== null && (
          <button type="button" onClick={signOut}>
            Sign out
          </button>
        )}
      </div>
    );
  }
  const silentMs = connection.type === 'silent' ? connection.silentMs : null;
  return <ClusterPage watched={connection.watched} silentMs={silentMs} token={token} onSignOut={signOut} />;
}

async function follow(token: string | null, signal: AbortSignal, set: (connection: Connection) => void): Promise<void> {
  let watched: Watched | null = null;
  let receivedMs = 0;
  while (!signal.aborted) {
    try {
      let isFirst = true;
      for await (const update of liveUpdates(token, signal)) {
        watched = accumulate(watched, update, isFirst);
        receivedMs = performance.now();
        isFirst = false;
        set({ type: 'answering', watched });
      }
    } catch (error) {
      if (signal.aborted) {
        return;
      }
      if (error instanceof Rejected) {
        storeToken(null);
        set({ type: 'rejected', problem: token === null ? null : error.message });
        return;
      }
    }
    set({ type: 'silent', watched, silentMs: performance.now() - receivedMs });
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * The time without an update after which the node counts as not responding. A node sends an update every second, and a
 * paused node or a lost machine does not close the connection.
 */
const SILENCE_MS = 5000;

/** Yields the node's updates, and throws if none arrives for `SILENCE_MS`. */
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

const root = document.getElementById('app');
if (root !== null) {
  render(<App />, root);
}

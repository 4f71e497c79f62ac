/** Asks for the token, and keeps it until the user leaves the page. */

/** The storage key of the token. It includes the path, because several nodes may be mounted on one origin. */
const KEY = `zlayer-consensus token ${location.pathname}`;

/**
 * Returns the token if the page was reloaded. Each node has its own origin, so a sign-out on another node cannot delete
 * this node's token, and the button Back would otherwise sign the user in again.
 */
export function loadToken(): string | null {
  // Safe: the entries of this type have this class.
  const [navigation] = performance.getEntriesByType('navigation') as PerformanceNavigationTiming[];
  try {
    return navigation?.type === 'reload' ? sessionStorage.getItem(KEY) : null;
  } catch {
    // The browser blocks storage for this site.
    return null;
  }
}

export function storeToken(token: string | null): void {
  try {
    if (token === null) {
      sessionStorage.removeItem(KEY);
    } else {
      sessionStorage.setItem(KEY, token);
    }
  } catch {
    // The browser blocks storage for this site, so the token lasts only until the page is reloaded.
  }
}

interface TokenFormProps {
  readonly problem: string | null;
  readonly onToken: (token: string) => void;
}

export function TokenForm({ problem, onToken }: TokenFormProps) {
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault();
    // Safe: this is the handler of the form below.
    const { value } = (event.currentTarget as HTMLFormElement).elements.namedItem('token') as HTMLInputElement;
    onToken(value.trim());
  };
  return (
    <form class="token" onSubmit={onSubmit}>
      <h1>Cluster dashboard</h1>
      <input name="cluster" autocomplete="username" value={location.host} hidden />
      <label for="token">Token with the role monitor or higher</label>
      <input id="token" name="token" type="password" autocomplete="current-password" required autofocus />
      {problem !== null && <p role="alert">{problem}</p>}
      <button type="submit" class="primary">
        Show
      </button>
      <p class="quiet">The token is kept until you leave this page or sign out.</p>
    </form>
  );
}

/** Derives links and command lines from the way in which the browser has reached the node. */
import type { StatusUpdate } from 'zlayer-consensus/operations';

export interface Site {
  /** The URL of this page. */
  readonly page: Pick<URL, 'protocol' | 'host' | 'pathname'>;
  /** The address at which peers reach the node that serves this page. */
  readonly address: string;
  /** True if that node uses TLS. */
  readonly isTls: boolean;
  readonly hasToken: boolean;
  /** The role of the viewer's credential; `null` if the node has asked for none. */
  readonly role: StatusUpdate['role'];
}

/** The page's path if the endpoints are where the command line expects them. */
const USUAL_PATH = '/raft/ui';

/** True unless the page came from a `clientAddress`, or through a proxy or a forwarded port. */
function isAtPeerAddress({ page, address }: Site): boolean {
  const hostOf = (host: string): string | null => {
    const url = `${page.protocol}//${host}`;
    return URL.canParse(url) ? new URL(url).host.replace(/^localhost(?=:|$)/, '127.0.0.1') : null;
  };
  return hostOf(page.host) === hostOf(address);
}

/**
 * Returns the URL of another member's dashboard, or `null` if it is unknown. Members know only each other's peer
 * addresses, which a browser that has come another way may be unable to use.
 */
export function linkTo(site: Site, address: string): string | null {
  return isAtPeerAddress(site) ? `//${address}${site.page.pathname}` : null;
}

/** Returns the flags with which the command line reaches a member. `FILE` stands for the operator's files. */
export function connectionFlags(site: Site, address: string = site.address): string {
  const { page, isTls, hasToken } = site;
  const usesPage = address === site.address && page.pathname === USUAL_PATH;
  const peerUrl = `${isTls ? 'https' : 'http'}://${address}`;
  const needsCertificate = isTls && (!usesPage || isAtPeerAddress(site));
  const flags = [
    `--url ${usesPage ? `${page.protocol}//${page.host}` : peerUrl}`,
    isTls && '--ca FILE',
    needsCertificate && '--cert FILE --key FILE',
    hasToken && '--token-file FILE',
  ];
  return flags.filter((flag) => flag !== false).join(' ');
}

/** The commands that any member can serve, and that lack nothing but the flags of the connection. */
const ANY_MEMBER =
  /^zlayer-consensus (accept-clock-jump|effects resume|groups abandon-restore|(groups )?(status|remove --id \d+)|(timers|effects|dead-letters) list)$/;

/** Adds the flags of the connection to a command that a message advises. Other text is returned unchanged. */
export function completeCommand(site: Site, command: string, address?: string): string {
  if (address === undefined && !ANY_MEMBER.test(command)) {
    return command;
  }
  const needsFirstToken = site.role === null && lackOf(site, command) !== null;
  return `${command} ${connectionFlags({ ...site, hasToken: site.hasToken || needsFirstToken }, address)}`;
}

/** Says what the viewer lacks to run a command; `null` if nothing. */
export function lackOf({ role }: Site, command: string): string | null {
  const [, words = 'status'] = /^zlayer-consensus (.*)/.exec(command) ?? [];
  const needsNothingMore = /^(status|inspect)/.test(words);
  if (needsNothingMore || role === 'admin' || role === 'peer') {
    return null;
  }
  if (role === null) {
    // These connect as a client does. All others are actions, which a node refuses without a credential.
    const isClient = /^groups (status|abandon-restore)/.test(words);
    return isClient ? null : 'it needs a token, so first restart the nodes with an authToken';
  }
  if (words.startsWith('groups status')) {
    return role === 'monitor' ? 'it needs a credential with the role read; yours has monitor' : null;
  }
  return `it needs a credential with the role admin; yours has ${role}`;
}

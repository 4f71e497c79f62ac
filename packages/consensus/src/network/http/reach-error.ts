/** Turns an error of the system into why a peer can't be reached, in words that name the cure. */
import { ConsensusError, UnreachableError } from '../../base/errors.ts';

/** Has reason and cure for each code. */
const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'the connection was refused; is the node running, and does it listen on this port?',
  ECONNRESET:
    'the connection was reset; the process may have ended, something in between closed it, or it refused the certificate of this node',
  EPIPE: 'the connection was closed by the other side',
  ENOTFOUND: 'the host name is unknown; check the address and the DNS server',
  EAI_AGAIN: 'the DNS server did not answer; check it, or use an IP address',
  ETIMEDOUT: 'the connection timed out; check firewalls and routes',
  EHOSTUNREACH: 'there is no route to the host',
  ENETUNREACH: 'there is no route to the network',
  EADDRNOTAVAIL: 'no local port or address is available',
  EMFILE: 'this process has too many open files; raise the limit',
  HPE_INVALID_CONSTANT: 'the answer is not HTTP; is it another service, or does it want TLS?',
  EPROTO: 'the TLS handshake failed; does the other side speak TLS on this port?',
};

const TLS_CODE = /^(ERR_TLS|ERR_SSL|CERT_|DEPTH_ZERO|SELF_SIGNED|UNABLE_TO_)/;

/** An error of the library stays as it is, unless it is for damaged bytes: the next connection may work. */
export function toUnreachable(addr: string, error: unknown): ConsensusError {
  return ConsensusError.is(error) && error.code !== 'PROTOCOL'
    ? error
    : new UnreachableError(addr, reasonOf(error), error);
}

/** Says what happened, and what to look at. */
export function reasonOf(error: unknown): string {
  const code = codeOf(error);
  const known = REASONS[code];
  if (known !== undefined) {
    return `${known} (${code})`;
  }
  const message = error instanceof Error ? error.message : String(error);
  if (TLS_CODE.test(code)) {
    return `TLS refused the peer: ${message}; check certificate, ca and servername (${code})`;
  }
  return code === '' ? message : `${message} (${code})`;
}

/** Returns the code of a system error, or of the first of several when all addresses of a host failed. */
export function codeOf(error: unknown): string {
  const { code, errors } = (error ?? {}) as { readonly code?: unknown; readonly errors?: readonly unknown[] };
  if (typeof code === 'string') {
    return code;
  }
  return errors?.[0] === undefined ? '' : codeOf(errors[0]);
}

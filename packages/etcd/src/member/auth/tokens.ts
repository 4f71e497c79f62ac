/** The tokens that `Authenticate` returns: this package's own, or JSON Web Tokens with etcd's claims. */
import {
  createHmac,
  createPrivateKey,
  createPublicKey,
  createSecretKey,
  type KeyObject,
  timingSafeEqual,
} from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { Algorithm } from 'jsonwebtoken';
import { ConfigError } from 'zlayer-consensus';
import { readPemFile } from 'zlayer-consensus/toolkit';
import { StatusError, status } from '../../grpc/status.ts';
import type { JwtOptions } from '../../wire/options.ts';
import { type AuthState, type AuthUser, authError } from './auth-state.ts';

export interface Tokens {
  /** Creates a token for `user`. Authentication must be enabled. */
  issue(auth: AuthState, user: AuthUser, wallMs: number): string;
  /**
   * Returns the user whom a token identifies.
   * @throws StatusError if the token is not valid at `wallMs`, or a change to `auth` has invalidated it
   */
  userOf(auth: AuthState, token: string, wallMs: number, extensions?: TokenExtensions): AuthUser;
  /**
   * Checks whether a token that is used at `wallMs` is due for a longer lifetime. Returns the token's key in
   * `TokenExtensions` if so, and `null` otherwise.
   */
  idToExtend?(token: string, wallMs: number, extensions: TokenExtensions): string | null;
}

/** The new expiry of each token that was extended, in ms since 1970. The key is the token without its signature. */
export type TokenExtensions = Readonly<Record<string, number>>;

/** The maximum number of tokens with an extended lifetime. Beyond it, the oldest extensions are dropped. */
const EXTENSIONS_MAX = 10_000;

/** Gives these tokens a new lifetime, and drops the extensions that have expired. */
export function withExtended(extensions: TokenExtensions, ids: Iterable<string>, wallMs: number): TokenExtensions {
  const added = [...ids].map((id) => [id, Math.floor(wallMs) + LIFETIME_MS] as const);
  const all = Object.entries({ ...extensions, ...Object.fromEntries(added) });
  const valid = all.filter(([, expiresAtMs]) => expiresAtMs > wallMs).sort(([, a], [, b]) => a - b);
  return Object.fromEntries(valid.slice(-EXTENSIONS_MAX));
}

/** Returns only the extension of this token, if it has one. */
export function extensionOf(token: string, extensions: TokenExtensions): TokenExtensions {
  const id = idOf(token);
  return Object.hasOwn(extensions, id) ? { [id]: expiryOf(token, extensions) } : {};
}

const LIFETIME_MS = 3_600_000;
/** The default lifetime of a JSON Web Token, as in etcd. */
const JWT_TTL_MS = 300_000;

/**
 * The default tokens. They are signed with a replicated key, so every member accepts them until they expire or the
 * user's password changes. If a token is used in the second half of its lifetime, the member extends that lifetime with
 * a replicated write.
 */
export const OWN_TOKENS: Tokens = {
  issue: (auth, user, wallMs) => ownToken(auth, user, Math.floor(wallMs) + LIFETIME_MS),
  userOf(auth, token, wallMs, extensions = {}) {
    const [encodedName = '', expiry] = token.split('.', 2);
    const name = Buffer.from(encodedName, 'base64url').toString();
    const user = auth.users.find((each) => each.name === name && each.password !== null);
    const isCurrent = wallMs < expiryOf(token, extensions);
    if (user !== undefined && isCurrent && isSame(token, ownToken(auth, user, Number(expiry)))) {
      return user;
    }
    throw authError('invalidToken');
  },
  idToExtend(token, wallMs, extensions) {
    const leftMs = expiryOf(token, extensions) - wallMs;
    return leftMs > 0 && leftMs < LIFETIME_MS / 2 ? idOf(token) : null;
  },
};

function idOf(token: string): string {
  return token.slice(0, token.lastIndexOf('.'));
}

function expiryOf(token: string, extensions: TokenExtensions): number {
  const id = idOf(token);
  if (Object.hasOwn(extensions, id)) {
    return Number(extensions[id]);
  }
  const [, originalExpiry] = id.split('.');
  return Number(originalExpiry);
}

function ownToken({ tokenKey }: AuthState, { name, password }: AuthUser, expiresAtMs: number): string {
  if (tokenKey === null) {
    throw authError('notEnabled');
  }
  const claims = `${Buffer.from(name).toString('base64url')}.${expiresAtMs}`;
  const signature = createHmac('sha256', tokenKey).update(`${claims}.${password}`).digest('base64url');
  return `${claims}.${signature}`;
}

function isSame(left: string, right: string): boolean {
  const [leftBytes, rightBytes] = [Buffer.from(left), Buffer.from(right)];
  return leftBytes.byteLength === rightBytes.byteLength && timingSafeEqual(leftBytes, rightBytes);
}

/**
 * Returns a provider of JSON Web Tokens. As in etcd, any change to the users or roles invalidates all earlier tokens.
 * @throws ConfigError if the keys cannot be read, or do not fit the method or each other
 */
export async function jsonWebTokens(options: JwtOptions): Promise<Tokens> {
  const { default: jwt } = await import('jsonwebtoken');
  // Safe: `keysOf` checks the name.
  const algorithm = options.signMethod as Algorithm;
  const { ttlMs = JWT_TTL_MS } = options;
  let keys: ReturnType<typeof keysOf>;
  try {
    keys = keysOf(options);
    if (keys.signing !== null) {
      jwt.verify(jwt.sign({}, keys.signing, { algorithm }), keys.verifying, { algorithms: [algorithm] });
    }
  } catch (error) {
    throw new ConfigError([
      { field: 'jwt', rule: `must name a signing method and keys that fit it (${String(error)})` },
    ]);
  }
  const claimsOf = (token: string, wallMs: number): Readonly<Record<string, unknown>> => {
    try {
      return Object(jwt.verify(token, keys.verifying, { algorithms: [algorithm], clockTimestamp: wallMs / 1000 }));
    } catch {
      throw authError('invalidToken');
    }
  };
  return {
    issue({ revision }, { name: username }, wallMs) {
      if (keys.signing === null) {
        throw new StatusError(status.UNKNOWN, 'auth: JWT token provider is configured for verification only');
      }
      const claims = { username, revision, exp: Math.floor((wallMs + ttlMs) / 1000) };
      return jwt.sign(claims, keys.signing, { algorithm, noTimestamp: true });
    },
    userOf(auth, token, wallMs) {
      const { username, revision } = claimsOf(token, wallMs);
      if (typeof username !== 'string' || typeof revision !== 'number') {
        throw authError('invalidToken');
      }
      const user = auth.users.find(({ name }) => name === username);
      if (revision < auth.revision) {
        throw authError('oldRevision');
      }
      if (user === undefined) {
        throw authError('permissionDenied');
      }
      return user;
    },
  };
}

function keysOf({ signMethod, publicKeyFile, privateKeyFile }: JwtOptions): {
  readonly signing: KeyObject | null;
  readonly verifying: KeyObject;
} {
  if (!/^(HS|RS|PS|ES)(256|384|512)$/.test(signMethod)) {
    throw new TypeError(`${signMethod} is not one of HS, RS, PS and ES with 256, 384 or 512`);
  }
  const isShared = signMethod.startsWith('HS');
  const file = isShared ? privateKeyFile : (publicKeyFile ?? privateKeyFile);
  if (file === undefined) {
    throw new TypeError('the key is missing');
  }
  if (isShared) {
    const secret = createSecretKey(readFileSync(file));
    if (secret.symmetricKeySize === 0) {
      throw new TypeError('the key is empty');
    }
    return { signing: secret, verifying: secret };
  }
  const signing =
    privateKeyFile === undefined ? null : createPrivateKey(readPemFile('priv-key', privateKeyFile, 'key'));
  return { signing, verifying: createPublicKey(readPemFile('pub-key', file, 'publicKey')) };
}

/** Passwords and tokens. */
import { createHmac, scrypt, timingSafeEqual } from 'node:crypto';
import { systemClock } from 'zlayer-consensus/internal';
import { randomSecret } from '../system/timers.ts';
import { type AuthState, type AuthUser, authError, type StoredPassword } from './auth-state.ts';

const HASH_BYTES = 32;
const TOKEN_LIFETIME_MS = 3_600_000;
/** The number of passwords that may wait to be hashed. Further calls fail with "too many requests". */
const WAITING_MAX = 256;

/** Hashes one password at a time, because scrypt runs on the threads that also write the log. */
export class Passwords {
  #last: Promise<unknown> = Promise.resolve();
  #waitingCount = 0;

  async store(password: string): Promise<StoredPassword> {
    const salt = randomSecret();
    return { salt, hash: await this.#hash(password, salt) };
  }

  /** Takes as long without a stored password, so that the time does not reveal which users exist. */
  async matches(password: string, stored: StoredPassword | null): Promise<boolean> {
    const hash = await this.#hash(password, stored?.salt ?? '');
    return stored !== null && isSame(hash, stored.hash);
  }

  async #hash(password: string, salt: string): Promise<string> {
    if (this.#waitingCount === WAITING_MAX) {
      throw authError('tooManyRequests');
    }
    const derive = (): Promise<string> =>
      new Promise((resolve, reject) => {
        scrypt(password, salt, HASH_BYTES, (error, hash) =>
          error ? reject(error) : resolve(hash.toString('base64url')),
        );
      });
    this.#waitingCount += 1;
    const hashing = this.#last.then(derive, derive);
    this.#last = hashing;
    return await hashing.finally(() => {
      this.#waitingCount -= 1;
    });
  }
}

/** Returns a signed token, which every member accepts until it expires or the user's password changes. */
export function issueToken(tokenKey: string, user: AuthUser): string {
  return tokenFor(tokenKey, user, Math.floor(systemClock.wallMs()) + TOKEN_LIFETIME_MS);
}

/** @throws StatusError unless the token was valid at `wallMs` and its user still has the same password */
export function userOfToken({ tokenKey, users }: AuthState, token: string, wallMs: number): AuthUser {
  const [encodedName = '', expiry] = token.split('.', 2);
  const name = Buffer.from(encodedName, 'base64url').toString();
  const user = users.find((each) => each.name === name && each.password !== null);
  const expiresAtMs = Number(expiry);
  if (
    tokenKey !== null &&
    user !== undefined &&
    wallMs < expiresAtMs &&
    isSame(token, tokenFor(tokenKey, user, expiresAtMs))
  ) {
    return user;
  }
  throw authError('invalidToken');
}

function tokenFor(tokenKey: string, { name, password }: AuthUser, expiresAtMs: number): string {
  const claims = `${Buffer.from(name).toString('base64url')}.${expiresAtMs}`;
  return `${claims}.${createHmac('sha256', tokenKey).update(`${claims}.${password?.salt}`).digest('base64url')}`;
}

function isSame(left: string, right: string): boolean {
  const [leftBytes, rightBytes] = [Buffer.from(left), Buffer.from(right)];
  return leftBytes.byteLength === rightBytes.byteLength && timingSafeEqual(leftBytes, rightBytes);
}

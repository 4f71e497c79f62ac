/** Converts the users and roles to and from the three buckets in which etcd stores them. */
import type { AuthRole, AuthState, AuthUser } from '../member/auth/auth-state.ts';
import { randomSecret } from '../system/timers.ts';
import { decodeMessage, encodeMessage } from '../wire/schema.ts';
import type { BoltReader, BoltRow } from './bolt-reader.ts';

interface StoredUser extends AuthUser {
  readonly options?: { readonly noPassword: boolean } | null;
}

const ENABLED = 'authEnabled';
const REVISION = 'authRevision';

/** Returns the sorted rows of each bucket, with the buckets in the order of their names. */
export function authBuckets({
  tokenKey,
  revision,
  users,
  roles,
}: AuthState): Readonly<Record<string, readonly BoltRow[]>> {
  const rowsOf = (type: string, items: readonly { readonly name: string }[]): readonly BoltRow[] =>
    items
      .map((item): BoltRow => [Buffer.from(item.name), encodeMessage(type, item)])
      .sort(([left], [right]) => Buffer.compare(left, right));
  const revisionBytes = Buffer.alloc(8);
  revisionBytes.writeBigUInt64BE(BigInt(revision));
  return {
    auth: [
      [Buffer.from(ENABLED), Buffer.of(Number(tokenKey !== null))],
      [Buffer.from(REVISION), revisionBytes],
    ],
    authRoles: rowsOf('StoredRole', roles),
    authUsers: rowsOf(
      'StoredUser',
      users.map((user) => ({ ...user, options: { noPassword: user.password === null } })),
    ),
  };
}

/**
 * Reads the users and roles from a snapshot. If authentication is enabled, a new key for signing tokens is generated.
 * @throws CorruptionError
 */
export function readAuth(bolt: Pick<BoltReader, 'rows'>): AuthState {
  const fields = new Map(Array.from(bolt.rows('auth'), ([name, value]) => [name.toString(), value]));
  // Safe: each cast names the type of the message that is decoded.
  const users = Array.from(bolt.rows('authUsers'), ([, value]) => decodeMessage('StoredUser', value) as StoredUser);
  const roles = Array.from(bolt.rows('authRoles'), ([, value]) => decodeMessage('StoredRole', value) as AuthRole);
  return {
    tokenKey: fields.get(ENABLED)?.[0] === 1 ? randomSecret() : null,
    revision: Number(fields.get(REVISION)?.readBigUInt64BE() ?? 1),
    users: users.map((user) => ({
      name: user.name,
      // etcd refuses password logins of a user with `noPassword`, even if a password is stored.
      password: user.options?.noPassword === true ? null : user.password || null,
      roles: user.roles,
    })),
    roles,
  };
}

/** Converts the users and roles to and from the three buckets in which etcd stores them. */
import type { AuthRole, AuthState, AuthUser } from '../member/auth/auth-state.ts';
import { decodeMessage, encodeMessage } from '../wire/schema.ts';
import { randomSecret } from '../wire/system/timers.ts';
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

/** If authentication is enabled, the result has a new key for tokens. @throws CorruptionError */
export function readAuth(bolt: Pick<BoltReader, 'rows'>): AuthState {
  const fields = new Map(Array.from(bolt.rows('auth'), ([name, value]) => [name.toString(), value]));
  // Safe: these are the types of the messages.
  const users = Array.from(bolt.rows('authUsers'), ([, value]) => decodeMessage('StoredUser', value) as StoredUser);
  const roles = Array.from(bolt.rows('authRoles'), ([, value]) => decodeMessage('StoredRole', value) as AuthRole);
  return {
    tokenKey: fields.get(ENABLED)?.[0] === 1 ? randomSecret() : null,
    revision: Number(fields.get(REVISION)?.readBigUInt64BE() ?? 1),
    users: users.map((user) => ({
      name: user.name,
      // etcd refuses such a user's password even if it has stored one.
      password: user.options?.noPassword === true ? null : user.password || null,
      roles: user.roles,
    })),
    roles,
  };
}

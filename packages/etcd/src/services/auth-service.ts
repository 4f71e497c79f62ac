/** `etcdserverpb.Auth`: manages users and roles, and issues tokens. `guard.ts` enforces the permissions. */
import { systemClock } from 'zlayer-consensus/toolkit';
import type { Service } from '../grpc/grpc-server.ts';
import { StatusError, status } from '../grpc/status.ts';
import {
  type AuthRole,
  type AuthState,
  type AuthUser,
  authError,
  endOf,
  type Keys,
  PERMISSION_TYPES,
  type Permission,
  ROOT,
} from '../member/auth/auth-state.ts';
import { decodeHash, Passwords } from '../member/auth/passwords.ts';
import type { Tokens } from '../member/auth/tokens.ts';
import type { Caller, Member } from '../member/member.ts';
import { randomSecret } from '../system/timers.ts';
import { cancellable, unary } from './methods.ts';

type Named<Field extends string> = Readonly<Record<Field, string>>;

interface PasswordMessage extends Named<'name' | 'password' | 'hashedPassword'> {
  readonly options?: { readonly noPassword: boolean } | null;
}

const ROOT_PERMISSION = { permType: PERMISSION_TYPES.readWrite, key: new Uint8Array(0), rangeEnd: Uint8Array.of(0) };

/** The longest name of a user or role, password of a login, or key of a permission. */
const FIELD_BYTES_MAX = 4096;

export function authService(member: Member, tokens: Tokens): Service {
  const passwords = new Passwords();
  return { ...sessionMethods(member, passwords, tokens), ...userMethods(member, passwords), ...roleMethods(member) };
}

function sessionMethods(member: Member, passwords: Passwords, tokens: Tokens): Service {
  return {
    AuthEnable: unary((_message, caller) =>
      change(member, caller, ({ users, tokenKey, revision }) => {
        const root = users.find(({ name }) => name === ROOT);
        if (root?.roles.includes(ROOT) !== true) {
          throw authError(root === undefined ? 'noRootUser' : 'noRootRole');
        }
        // Keep the auth revision, so that a JSON Web Token that was signed elsewhere for this revision stays valid.
        return { tokenKey: tokenKey ?? randomSecret(), revision };
      }),
    ),
    AuthDisable: unary((_message, caller) =>
      change(member, caller, (auth) => (auth.tokenKey === null ? auth : { tokenKey: null })),
    ),
    AuthStatus: unary(() =>
      read(member, ({ tokenKey, revision }) => ({ enabled: tokenKey !== null, authRevision: revision })),
    ),
    Authenticate: cancellable(async ({ name, password }: PasswordMessage, { signal }) => {
      checkLength('password', password);
      const auth = await member.read('linearizable', () => member.setting('auth'));
      if (auth.tokenKey === null) {
        throw authError('notEnabled');
      }
      const user = auth.users.find((each) => each.name === name);
      const isCorrect = await passwords.matches(password, user?.password ?? null, signal);
      if (!isCorrect || user === undefined) {
        throw authError('failed');
      }
      return { header: member.header(), token: tokens.issue(auth, user, systemClock.wallMs()) };
    }),
  };
}

function userMethods(member: Member, passwords: Passwords): Service {
  const store = async ({ password, hashedPassword, options }: PasswordMessage): Promise<AuthUser['password']> => {
    if (options?.noPassword === true) {
      return null;
    }
    const isHashed = password === '' && hashedPassword !== '';
    return isHashed ? decodeHash(hashedPassword) : await passwords.hash(password);
  };
  const changeUser = (
    caller: Caller,
    name: string,
    update: (user: AuthUser, auth: AuthState) => Partial<AuthUser> | null,
  ) =>
    change(member, caller, (auth) => ({
      users: updated(auth.users, userOf(auth, name), (user) => update(user, auth)),
    }));
  return {
    UserAdd: unary(async (message: PasswordMessage, caller) => {
      checkLength('user name', message.name);
      const user = { name: message.name, password: await store(message), roles: [] };
      return await change(member, caller, ({ users }) => {
        if (user.name === '') {
          throw authError('userEmpty');
        }
        if (users.some(({ name }) => name === user.name)) {
          throw authError('userExists');
        }
        return { users: [...users, user] };
      });
    }),
    UserGet: unary(({ name }: Named<'name'>) => read(member, (auth) => ({ roles: userOf(auth, name).roles }))),
    UserList: unary(() => read(member, ({ users }) => ({ users: users.map(({ name }) => name).sort() }))),
    UserDelete: unary(({ name }: Named<'name'>, caller) => changeUser(caller, name, () => null)),
    UserChangePassword: unary(async (message: PasswordMessage, caller) => {
      const password = await store(message);
      // As in etcd, a user who was added without a password never gets one.
      return await changeUser(caller, message.name, (user) => ({ password: user.password && password }));
    }),
    UserGrantRole: unary(({ user: name, role }: Named<'user' | 'role'>, caller) =>
      changeUser(caller, name, ({ roles }, auth) => {
        const granted = role === ROOT ? role : roleOf(auth, role).name;
        return { roles: [...new Set([...roles, granted])].sort() };
      }),
    ),
    UserRevokeRole: unary(({ name, role }: Named<'name' | 'role'>, caller) =>
      changeUser(caller, name, (user) => {
        if (!user.roles.includes(role)) {
          throw authError('roleNotGranted');
        }
        return withoutRole(user, role);
      }),
    ),
  };
}

function roleMethods(member: Member): Service {
  const changePermissions = (
    caller: Caller,
    name: string,
    update: (permissions: readonly Permission[]) => readonly Permission[],
  ) =>
    change(member, caller, (auth) => ({
      roles: updated(auth.roles, roleOf(auth, name), ({ permissions }) => ({ permissions: update(permissions) })),
    }));
  return {
    RoleAdd: unary(({ name }: Named<'name'>, caller) =>
      change(member, caller, ({ roles }) => {
        checkLength('role name', name);
        if (name === '') {
          throw authError('roleEmpty');
        }
        if (roles.some((role) => role.name === name)) {
          throw authError('roleExists');
        }
        return { roles: [...roles, { name, permissions: [] }] };
      }),
    ),
    RoleGet: unary(({ role }: Named<'role'>) =>
      read(member, (auth) => {
        const { permissions } = roleOf(auth, role);
        return { perm: role === ROOT ? [ROOT_PERMISSION] : permissions };
      }),
    ),
    RoleList: unary(() => read(member, ({ roles }) => ({ roles: roles.map(({ name }) => name).sort() }))),
    RoleDelete: unary(({ role }: Named<'role'>, caller) =>
      change(member, caller, (auth) => ({
        users: auth.users.map((user) => withoutRole(user, role)),
        roles: updated(auth.roles, roleOf(auth, role), () => null),
      })),
    ),
    RoleGrantPermission: unary(({ name, perm }: Named<'name'> & { readonly perm: Permission | null }, caller) => {
      if (perm === null) {
        throw authError('permissionNotGiven');
      }
      checkLength('key', perm.key);
      checkLength('range end', perm.rangeEnd);
      const end = endOf(perm);
      const isEmptyRange = end !== null && Buffer.compare(perm.key, end) >= 0;
      if (perm.key.byteLength === 0 || isEmptyRange) {
        throw authError('invalidManagement');
      }
      return changePermissions(caller, name, (permissions) =>
        [...except(permissions, perm), perm].sort((left, right) => Buffer.compare(left.key, right.key)),
      );
    }),
    RoleRevokePermission: unary((message: Named<'role'> & Keys, caller) =>
      changePermissions(caller, message.role, (permissions) => {
        if (except(permissions, message).length === permissions.length) {
          throw authError('permissionNotGranted');
        }
        return except(permissions, message);
      }),
    ),
  };
}

function checkLength(field: string, value: string | Uint8Array): void {
  if (Buffer.byteLength(value) > FIELD_BYTES_MAX) {
    throw new StatusError(status.INVALID_ARGUMENT, `etcdserver: the ${field} exceeds ${FIELD_BYTES_MAX} bytes`);
  }
}

function read(member: Member, query: (auth: AuthState) => object): Promise<object> {
  return member.read('linearizable', () => ({ header: member.header(), ...query(member.setting('auth')) }));
}

/** Applies a change to the users and roles, unless it would leave authentication enabled without a root user. */
async function change(
  member: Member,
  caller: Caller,
  update: (auth: AuthState) => Partial<AuthState>,
): Promise<object> {
  await member.changeSetting('auth', () => {
    caller.authorize?.();
    const before = member.setting('auth');
    const after = { ...before, revision: before.revision + 1, ...update(before) };
    const hasRoot = after.users.some(({ name, roles }) => name === ROOT && roles.includes(ROOT));
    if (after.tokenKey !== null && !hasRoot) {
      throw authError('invalidManagement');
    }
    return after;
  });
  return { header: member.header() };
}

/** Returns the list with one item changed, or without it if `update` returns `null`. */
function updated<Item>(items: readonly Item[], target: Item, update: (item: Item) => Partial<Item> | null): Item[] {
  const fields = update(target);
  if (fields === null) {
    return items.filter((item) => item !== target);
  }
  return items.map((item) => (item === target ? { ...item, ...fields } : item));
}

function userOf({ users }: AuthState, name: string): AuthUser {
  const user = users.find((each) => each.name === name);
  if (user === undefined) {
    throw authError('userNotFound');
  }
  return user;
}

function roleOf({ roles }: AuthState, name: string): AuthRole {
  const role = roles.find((each) => each.name === name);
  if (role === undefined) {
    throw authError('roleNotFound');
  }
  return role;
}

function withoutRole(user: AuthUser, role: string): AuthUser {
  return { ...user, roles: user.roles.filter((each) => each !== role) };
}

function except(permissions: readonly Permission[], { key, rangeEnd }: Keys): readonly Permission[] {
  return permissions.filter(
    (each) => Buffer.compare(each.key, key) !== 0 || Buffer.compare(each.rangeEnd, rangeEnd) !== 0,
  );
}

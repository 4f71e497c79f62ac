/** The permissions that each method requires while authentication is enabled, as in etcd 3.7. */
import type { Role } from 'zlayer-consensus/ports';
import type { Operation } from 'zlayer-coordination';
import { accessesOf, type CoordinationStateMachine } from 'zlayer-coordination/store';
import { StatusError } from '../../grpc/status.ts';
import type { LeaseMessage, LeaseTimeToLiveMessage, TxnMessage, WatchMessage } from '../../wire/messages.ts';
import { deleteRequest, putRequest, transactionRequest } from '../kv/convert.ts';
import type { AuthUser, Keys } from './auth-state.ts';

/** What a rule needs to check the request of a user who does not have the role `root`. */
export interface Access {
  readonly user: AuthUser;
  readonly state: Pick<CoordinationStateMachine, 'leasedKeys'>;
  may(type: 'read' | 'write', keys: Keys): boolean;
  /** Returns the first key at or after `from` that the user may not access, or `null` if there is none. */
  firstDenied(type: 'read' | 'write', from: Uint8Array): Uint8Array | null;
}

/** Returns true if the user may send this message. */
type PermissionCheck<Message> = (access: Access, message: Message) => boolean;

export interface Rule<Message = never> {
  /**
   * The zlayer-consensus role that the method requires, or `null` if it needs no user. Users with etcd's role `root`
   * count as `admin`, and all other users as `write`.
   */
  readonly role: Role | null;
  /** True if this message needs no user, whatever `role` says. */
  readonly isOpen?: (message: Message) => boolean;
  /** Returns true if a user without the role `root` may send this message. If absent, `role` alone decides. */
  readonly allows?: PermissionCheck<Message>;
  /** True if the call changes nothing. Its permissions are then checked again before each response. */
  readonly isRead?: (message: Message) => boolean;
  /**
   * True if the member must catch up with the leader before it checks the call. Set it if this is the only check of a
   * change, as for `MemberRemove`. Otherwise a user who has just lost the role `root` could still remove a member, by
   * calling a member that has not applied the revocation yet.
   */
  readonly needsCurrentState?: (message: Message) => boolean;
  /** True if the call changes a lease. The member then catches up first, so that `allows` sees all keys of the lease. */
  readonly changesLease?: (message: Message) => boolean;
  /** True if the call is logged as an administrative action. */
  readonly isAudited?: (message: Message) => boolean;
}

interface LockMessage {
  readonly name: Uint8Array;
  readonly lease: bigint;
}

/**
 * A `LeaseTimeToLive` request. The handler reads the lease's keys in pages, and authorizes the request again for each
 * page. `found` then holds the keys of that page.
 */
interface LeasedKeysMessage extends LeaseTimeToLiveMessage {
  readonly found?: readonly Uint8Array[];
}

interface LeaderMessage {
  readonly leader: { readonly key: Uint8Array; readonly lease: bigint } | null;
}

const OPEN: Rule = { role: null };
const ADMIN: Rule = { role: 'admin', isAudited: () => true };
const CLUSTER_ADMIN: Rule = { ...ADMIN, needsCurrentState: () => true };
const ADMIN_READ: Rule = { ...ADMIN, isRead: () => true };
const USER: Rule = { role: 'write' };
const USER_READ: Rule = { ...USER, isRead: () => true };

/** Returns the rule for a method that changes nothing, and is open to the users who pass `allows`. */
function reading<Message>(allows: PermissionCheck<Message>): Rule<Message> {
  return { role: 'read', allows, isRead: () => true };
}

/** Returns the rule for a method that may make a change, and is open to the users who pass `allows`. */
function writing<Message>(allows: PermissionCheck<Message>): Rule<Message> {
  return { role: 'write', allows };
}

const single = (key: Uint8Array): Keys => ({ key, rangeEnd: new Uint8Array(0) });

/** The keys of a lock or an election. '0' is the byte after '/'. */
function contendersOf(name: Uint8Array): Keys {
  return { key: Buffer.concat([name, Buffer.from('/')]), rangeEnd: Buffer.concat([name, Buffer.from('0')]) };
}

/**
 * True if the user may access every key of the lease. It skips each permitted range as a whole, so its cost does not
 * depend on the number of keys.
 */
function mayUseLease(access: Access, type: 'read' | 'write', lease: bigint): boolean {
  let from: Uint8Array | null = lease === 0n ? null : Uint8Array.of(0);
  while (from !== null) {
    const [key] = access.state.leasedKeys(lease, from, 1);
    if (key === undefined) {
      return true;
    }
    if (!access.may(type, single(key))) {
      return false;
    }
    from = access.firstDenied(type, key);
  }
  return true;
}

function mayRead(access: Access, keys: Keys): boolean {
  return access.may('read', keys);
}

/** Returns a permission check that converts a message to a store operation, and checks all keys and leases it uses. */
function mayRun<Message>(convert: (message: Message) => Operation): PermissionCheck<Message> {
  return (access, message) => {
    let operation: Operation;
    try {
      operation = convert(message);
    } catch (error) {
      // Let an invalid message through, because the handler then rejects it with the same error. etcd also reports
      // invalid requests before it checks permissions.
      return error instanceof StatusError;
    }
    return [...accessesOf(operation)].every(({ action, range, lease }) => {
      if (range !== undefined) {
        return access.may(action, { key: range.key, rangeEnd: range.end ?? new Uint8Array(0) });
      }
      return lease !== undefined && mayUseLease(access, action, lease);
    });
  };
}

function isReadOnly({ success, failure }: TxnMessage): boolean {
  return [...success, ...failure].every(({ requestRange, requestTxn }) =>
    requestTxn === undefined ? requestRange !== undefined : isReadOnly(requestTxn),
  );
}

function hasLease({ lease }: { readonly lease: bigint }): boolean {
  return lease !== 0n;
}

function putsWithLease({ success, failure }: TxnMessage): boolean {
  return [...success, ...failure].some(({ requestPut, requestTxn }) => {
    if (requestPut !== undefined && hasLease(requestPut)) {
      return true;
    }
    return requestTxn !== undefined && putsWithLease(requestTxn);
  });
}

function mayListKeys(access: Access, { ID, keys, found }: LeasedKeysMessage): boolean {
  if (found !== undefined) {
    return found.every((key) => mayRead(access, single(key)));
  }
  return keys ? mayUseLease(access, 'read', ID) : true;
}

function mayWatch(access: Access, { createRequest }: WatchMessage): boolean {
  if (createRequest === undefined) {
    return true;
  }
  // An empty key means the first key.
  const key = createRequest.key.byteLength > 0 ? createRequest.key : Uint8Array.of(0);
  return mayRead(access, { key, rangeEnd: createRequest.rangeEnd });
}

/**
 * True if the message only cancels a watch or requests progress. These messages are never denied, because a denial
 * would end the call and all of its watches. The Go client would not resume those watches.
 */
function controlsOpenWatches({ createRequest, cancelRequest, progressRequest }: WatchMessage): boolean {
  const isCancelOrProgress = cancelRequest !== undefined || progressRequest !== undefined;
  return createRequest === undefined && isCancelOrProgress;
}

function mayHold(access: Access, keys: Keys, lease: bigint): boolean {
  return mayRead(access, keys) && access.may('write', keys) && mayUseLease(access, 'write', lease);
}

const CONTEND: Rule<LockMessage> = {
  ...writing((access, { name, lease }: LockMessage) => mayHold(access, contendersOf(name), lease)),
  changesLease: hasLease,
};
const OBSERVE = reading((access, { name }: LockMessage) => mayRead(access, contendersOf(name)));
const LEAD: Rule<LeaderMessage> = {
  ...writing(
    (access, { leader }: LeaderMessage) => leader === null || mayHold(access, single(leader.key), leader.lease),
  ),
  changesLease: ({ leader }) => leader !== null && hasLease(leader),
};
const OWN_LEASE = writing((access, { ID }: LeaseMessage) => mayUseLease(access, 'write', ID));

/** True if the request lists alarms, as opposed to raising or clearing an alarm. */
const listsAlarms = ({ action }: { readonly action: number }): boolean => action === 0;
const ALARM: Rule<{ readonly action: number }> = {
  ...writing((_access, message) => listsAlarms(message)),
  isRead: listsAlarms,
  isAudited: (message) => !listsAlarms(message),
  needsCurrentState: (message) => !listsAlarms(message),
};

const adminOnly = (...methods: readonly string[]) => Object.fromEntries(methods.map((method) => [method, ADMIN]));

/** The rules by service and method. A method without a rule cannot be registered. */
export const RULES: Readonly<Record<string, Readonly<Record<string, Rule>>>> = {
  'etcdserverpb.KV': {
    Range: reading(mayRead),
    RangeStream: reading(mayRead),
    Put: { ...writing(mayRun(putRequest)), changesLease: hasLease },
    DeleteRange: writing(mayRun(deleteRequest)),
    Txn: { ...writing(mayRun(transactionRequest)), isRead: isReadOnly, changesLease: putsWithLease },
    Compact: ADMIN,
  },
  'etcdserverpb.Watch': { Watch: { role: 'read', allows: mayWatch, isOpen: controlsOpenWatches } },
  'etcdserverpb.Lease': {
    LeaseGrant: USER,
    LeaseRevoke: { ...OWN_LEASE, changesLease: () => true },
    LeaseKeepAlive: OWN_LEASE,
    LeaseTimeToLive: reading(mayListKeys),
    // The request itself is empty. The handler authorizes each page of leases that it finds, passed as `leases`.
    LeaseLeases: reading((access, { leases = [] }: { readonly leases?: readonly LeaseMessage[] }) =>
      leases.every(({ ID }) => mayUseLease(access, 'read', ID)),
    ),
  },
  'etcdserverpb.Cluster': {
    MemberList: USER_READ,
    MemberAdd: CLUSTER_ADMIN,
    MemberRemove: CLUSTER_ADMIN,
    MemberUpdate: CLUSTER_ADMIN,
    MemberPromote: CLUSTER_ADMIN,
  },
  'etcdserverpb.Maintenance': {
    Status: USER_READ,
    Alarm: ALARM,
    Snapshot: ADMIN_READ,
    Hash: ADMIN_READ,
    HashKV: ADMIN_READ,
    MoveLeader: CLUSTER_ADMIN,
    Defragment: ADMIN,
  },
  'etcdserverpb.Auth': {
    Authenticate: OPEN,
    AuthStatus: OPEN,
    UserGet: reading(({ user }, { name }: { readonly name: string }) => name === user.name),
    RoleGet: reading(({ user }, { role }: { readonly role: string }) => user.roles.includes(role)),
    UserList: ADMIN_READ,
    RoleList: ADMIN_READ,
    ...adminOnly('AuthEnable', 'AuthDisable', 'UserAdd', 'UserDelete', 'UserChangePassword'),
    ...adminOnly('UserGrantRole', 'UserRevokeRole', 'RoleAdd', 'RoleDelete'),
    ...adminOnly('RoleGrantPermission', 'RoleRevokePermission'),
  },
  'v3lockpb.Lock': {
    Lock: CONTEND,
    Unlock: writing((access, { key }: { readonly key: Uint8Array }) => access.may('write', single(key))),
  },
  'v3electionpb.Election': { Campaign: CONTEND, Proclaim: LEAD, Resign: LEAD, Leader: OBSERVE, Observe: OBSERVE },
  'grpc.health.v1.Health': { Check: OPEN, Watch: OPEN },
};

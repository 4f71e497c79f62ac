/** What each method requires of its caller while authentication is enabled, as in etcd 3.7. */
import type { Role } from 'zlayer-consensus/ports';
import type { CoordinationStateMachine } from 'zlayer-coordination';
import type {
  DeleteRangeMessage,
  LeaseMessage,
  LeaseTimeToLiveMessage,
  PutMessage,
  TxnMessage,
  WatchMessage,
} from '../wire/messages.ts';
import type { AuthUser, Keys } from './auth-state.ts';

/** A user who does not have the role `root`. */
export interface Access {
  readonly user: AuthUser;
  readonly state: Pick<CoordinationStateMachine, 'leasedKeys'>;
  may(type: 'read' | 'write', keys: Keys): boolean;
  /** See `firstDenied`. */
  firstDenied(type: 'read' | 'write', from: Uint8Array): Uint8Array | null;
}

export interface Rule<Message = never> {
  /** The library's role: users with the role `root` have `admin`, and all others `write`. `null` needs no user. */
  readonly role: Role | null;
  /** Restricts the users without the role `root`. */
  readonly allows?: (access: Access, message: Message) => boolean;
  /** True if the call changes nothing. It is then checked again before each response. */
  readonly isRead?: (message: Message) => boolean;
  /** True if the member must catch up before it checks the call, because the change is not checked when applied. */
  readonly needsCurrentState?: (message: Message) => boolean;
  /** True if the call is logged as an administrative action. */
  readonly isAudited?: (message: Message) => boolean;
}

interface LockMessage {
  readonly name: Uint8Array;
  readonly lease: bigint;
}

interface LeaderMessage {
  readonly leader: { readonly key: Uint8Array; readonly lease: bigint } | null;
}

const OPEN: Rule = { role: null };
const ADMIN: Rule = { role: 'admin', isAudited: () => true };
const CLUSTER_ADMIN: Rule = { ...ADMIN, needsCurrentState: () => true };
const USER: Rule = { role: 'write' };

const reading = <Message>(allows: Required<Rule<Message>>['allows']): Rule<Message> => ({
  role: 'read',
  allows,
  isRead: () => true,
});
const writing = <Message>(allows: Required<Rule<Message>>['allows']): Rule<Message> => ({ role: 'write', allows });

const single = (key: Uint8Array): Keys => ({ key, rangeEnd: new Uint8Array(0) });

/** The keys of a lock or an election. '0' is the byte after '/'. */
function contendersOf(name: Uint8Array): Keys {
  return { key: Buffer.concat([name, Buffer.from('/')]), rangeEnd: Buffer.concat([name, Buffer.from('0')]) };
}

/** Skips each permitted range as a whole, so the time does not depend on the number of keys that the lease has. */
function mayUseLease(access: Access, type: 'read' | 'write', lease: bigint): boolean {
  let from: Uint8Array | null = lease === 0n ? null : Uint8Array.of(0);
  while (from !== null) {
    const [key] = access.state.leasedKeys(lease, from, 1);
    if (key !== undefined && !access.may(type, single(key))) {
      return false;
    }
    from = key === undefined ? null : access.firstDenied(type, key);
  }
  return true;
}

function mayRead(access: Access, keys: Keys): boolean {
  return access.may('read', keys);
}

function mayPut(access: Access, { key, lease, prevKv }: PutMessage): boolean {
  const keys = single(key);
  return access.may('write', keys) && (!prevKv || mayRead(access, keys)) && mayUseLease(access, 'write', lease);
}

function mayDelete(access: Access, message: DeleteRangeMessage): boolean {
  return access.may('write', message) && (!message.prevKv || mayRead(access, message));
}

function mayTransact(access: Access, { compare, success, failure }: TxnMessage): boolean {
  return (
    compare.every((keys) => mayRead(access, keys)) &&
    [...success, ...failure].every(
      ({ requestRange, requestPut, requestDeleteRange, requestTxn }) =>
        (requestRange === undefined || mayRead(access, requestRange)) &&
        (requestPut === undefined || mayPut(access, requestPut)) &&
        (requestDeleteRange === undefined || mayDelete(access, requestDeleteRange)) &&
        (requestTxn === undefined || mayTransact(access, requestTxn)),
    )
  );
}

function isReadOnly({ success, failure }: TxnMessage): boolean {
  return [...success, ...failure].every(({ requestRange, requestTxn }) =>
    requestTxn === undefined ? requestRange !== undefined : isReadOnly(requestTxn),
  );
}

function mayWatch(access: Access, { createRequest }: WatchMessage): boolean {
  // An empty key means the first key.
  const key = createRequest?.key.byteLength ? createRequest.key : Uint8Array.of(0);
  return createRequest === undefined || mayRead(access, { key, rangeEnd: createRequest.rangeEnd });
}

function mayHold(access: Access, keys: Keys, lease: bigint): boolean {
  return mayRead(access, keys) && access.may('write', keys) && mayUseLease(access, 'write', lease);
}

const CONTEND = writing((access, { name, lease }: LockMessage) => mayHold(access, contendersOf(name), lease));
const OBSERVE = reading((access, { name }: LockMessage) => mayRead(access, contendersOf(name)));
const LEAD = writing(
  (access, { leader }: LeaderMessage) => leader === null || mayHold(access, single(leader.key), leader.lease),
);
const OWN_LEASE = writing((access, { ID }: LeaseMessage) => mayUseLease(access, 'write', ID));

/** Lists alarms, as opposed to raising or clearing one. */
const listsAlarms = ({ action }: { readonly action: number }): boolean => action === 0;
const ALARM: Rule<{ readonly action: number }> = {
  ...writing((_access, message) => listsAlarms(message)),
  isAudited: (message) => !listsAlarms(message),
  needsCurrentState: (message) => !listsAlarms(message),
};

const adminOnly = (...methods: readonly string[]) => Object.fromEntries(methods.map((method) => [method, ADMIN]));

/** By service and method. A method without a rule cannot be registered. */
export const RULES: Readonly<Record<string, Readonly<Record<string, Rule>>>> = {
  'etcdserverpb.KV': {
    Range: reading(mayRead),
    RangeStream: reading(mayRead),
    Put: writing(mayPut),
    DeleteRange: writing(mayDelete),
    Txn: { ...writing(mayTransact), isRead: isReadOnly },
    Compact: ADMIN,
  },
  'etcdserverpb.Watch': { Watch: { role: 'read', allows: mayWatch } },
  'etcdserverpb.Lease': {
    LeaseGrant: USER,
    LeaseRevoke: OWN_LEASE,
    LeaseKeepAlive: OWN_LEASE,
    LeaseTimeToLive: reading(
      (access, { ID, keys }: LeaseTimeToLiveMessage) => !keys || mayUseLease(access, 'read', ID),
    ),
    // The request is empty. The handler submits each page of leases that it finds.
    LeaseLeases: reading((access, { leases = [] }: { readonly leases?: readonly LeaseMessage[] }) =>
      leases.every(({ ID }) => mayUseLease(access, 'read', ID)),
    ),
  },
  'etcdserverpb.Cluster': {
    MemberList: USER,
    MemberAdd: CLUSTER_ADMIN,
    MemberRemove: CLUSTER_ADMIN,
    MemberUpdate: CLUSTER_ADMIN,
    MemberPromote: CLUSTER_ADMIN,
  },
  'etcdserverpb.Maintenance': {
    Status: USER,
    Alarm: ALARM,
    Snapshot: { ...ADMIN, isRead: () => true },
    MoveLeader: CLUSTER_ADMIN,
    ...adminOnly('Defragment', 'Hash', 'HashKV'),
  },
  'etcdserverpb.Auth': {
    Authenticate: OPEN,
    AuthStatus: OPEN,
    UserGet: reading(({ user }, { name }: { readonly name: string }) => name === user.name),
    RoleGet: reading(({ user }, { role }: { readonly role: string }) => user.roles.includes(role)),
    ...adminOnly('AuthEnable', 'AuthDisable', 'UserAdd', 'UserList', 'UserDelete', 'UserChangePassword'),
    ...adminOnly('UserGrantRole', 'UserRevokeRole', 'RoleAdd', 'RoleList', 'RoleDelete'),
    ...adminOnly('RoleGrantPermission', 'RoleRevokePermission'),
  },
  'v3lockpb.Lock': {
    Lock: CONTEND,
    Unlock: writing((access, { key }: { readonly key: Uint8Array }) => access.may('write', single(key))),
  },
  'v3electionpb.Election': { Campaign: CONTEND, Proclaim: LEAD, Resign: LEAD, Leader: OBSERVE, Observe: OBSERVE },
  'grpc.health.v1.Health': { Check: OPEN, Watch: OPEN },
};

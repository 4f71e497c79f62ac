/**
 * Types for the messages of `proto/etcd.proto` that this package reads. A decoded message has every field, except that
 * a `oneof` has only the field that is set. When encoding, 0, `false` and an absent field are equivalent.
 */

export interface ResponseHeader {
  readonly clusterId: bigint;
  readonly memberId: bigint;
  readonly revision: number;
  readonly raftTerm: number;
}

export interface RangeMessage {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
  readonly limit: bigint;
  readonly revision: bigint;
  readonly sortOrder: number;
  readonly sortTarget: number;
  readonly serializable: boolean;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  readonly minModRevision: bigint;
  readonly maxModRevision: bigint;
  readonly minCreateRevision: bigint;
  readonly maxCreateRevision: bigint;
}

export interface PutMessage {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease: bigint;
  readonly prevKv: boolean;
  readonly ignoreValue: boolean;
  readonly ignoreLease: boolean;
}

export interface DeleteRangeMessage {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
  readonly prevKv: boolean;
}

export interface CompareMessage {
  readonly result: number;
  readonly target: number;
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
  readonly version?: bigint;
  readonly createRevision?: bigint;
  readonly modRevision?: bigint;
  readonly value?: Uint8Array;
  readonly lease?: bigint;
}

export interface RequestOpMessage {
  readonly requestRange?: RangeMessage;
  readonly requestPut?: PutMessage;
  readonly requestDeleteRange?: DeleteRangeMessage;
  readonly requestTxn?: TxnMessage;
}

export interface TxnMessage {
  readonly compare: readonly CompareMessage[];
  readonly success: readonly RequestOpMessage[];
  readonly failure: readonly RequestOpMessage[];
}

export interface CompactionMessage {
  readonly revision: bigint;
  readonly physical: boolean;
}

export interface MemberMessage {
  readonly ID: bigint;
  readonly name: string;
  readonly peerURLs: readonly string[];
  readonly clientURLs: readonly string[];
  readonly isLearner: boolean;
}

export interface WatchCreateMessage {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
  readonly startRevision: bigint;
  readonly progressNotify: boolean;
  readonly filters: readonly number[];
  readonly prevKv: boolean;
  readonly watchId: bigint;
  readonly fragment: boolean;
}

export interface WatchMessage {
  readonly createRequest?: WatchCreateMessage;
  readonly cancelRequest?: { readonly watchId: bigint };
  readonly progressRequest?: object;
}

export interface LeaseGrantMessage {
  readonly TTL: bigint;
  readonly ID: bigint;
}

export interface LeaseMessage {
  readonly ID: bigint;
}

export interface LeaseTimeToLiveMessage extends LeaseMessage {
  readonly keys: boolean;
}

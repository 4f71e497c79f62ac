/** The committed log and the state derived from it: the reference that every node is compared with. */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import {
  type LogId,
  type LogIndex,
  NO_LOG_ID,
  type NodeId,
  type Term,
} from '../../../packages/consensus/src/core/ids.ts';
import type { StoredMembership } from '../../../packages/consensus/src/core/membership/membership.ts';
import {
  applyKv,
  digestOf,
  isListKey,
  type KvApplyContext,
  KvMismatchError,
  type KvRequest,
  type KvResponse,
  type KvState,
  listOf,
  THREW,
} from '../../../test/support/kv.ts';
import { kvCodec } from '../kv/kv-codec.ts';
import { SafetyViolation } from '../oracles/oracle.ts';
import { SessionModel } from './session-model.ts';

/** One index of the committed log. */
export interface CommittedEntry {
  /** The entry that contains the index. */
  readonly entry: Entry;
  /** The entry as the state machine must receive it, after session handling. */
  readonly given: Entry;
  /** The term in which the entry was first observed to be committed. */
  readonly inTerm: Term;
  /** The node on which it was first observed to be committed. */
  readonly by: NodeId;
  readonly request: KvRequest | null;
  /** The response that the state machine must return. */
  readonly response: KvResponse | undefined;
  /** The hash of all requests up to and including this entry. */
  readonly digest: number;
}

/** The value of a register, or the length of a list, starting at an index. */
interface Version {
  readonly index: LogIndex;
  readonly value: number;
}

export class CommittedLog {
  readonly #entries: CommittedEntry[] = [];
  readonly #state: KvState = new Map();
  readonly #versions = new Map<string, Version[]>();
  readonly #indexOfCall = new Map<number, LogIndex>();
  readonly #memberships: LogId[] = [];
  readonly sessions: SessionModel = new SessionModel();
  #membership: StoredMembership | null = null;

  get lastIndex(): LogIndex {
    return this.#entries.length;
  }

  get state(): ReadonlyMap<string, unknown> {
    return this.#state;
  }

  /** The latest committed membership. */
  get membership(): StoredMembership | null {
    return this.#membership;
  }

  /** Number of committed membership entries. */
  get membershipCount(): number {
    return this.#memberships.length;
  }

  /** Returns the LogId of the latest membership entry at or before `index`. */
  membershipAt(index: LogIndex): LogId {
    return this.#memberships.findLast((logId) => logId.index <= index) ?? NO_LOG_ID;
  }

  at(index: LogIndex): CommittedEntry | undefined {
    return this.#entries[index - 1];
  }

  /** Returns the index at which a call's request was committed, or `null`. */
  indexOf(callId: number): LogIndex | null {
    return this.#indexOfCall.get(callId) ?? null;
  }

  /** Appends the next committed entry. Returns false if one of its requests was already committed at another index. */
  commit(entry: Entry, inTerm: Term, by: NodeId): boolean {
    let areFirst = true;
    for (const given of this.#given(entry)) {
      areFirst = this.#commitIndex(entry, given, inTerm, by) && areFirst;
    }
    return areFirst;
  }

  #given(entry: Entry): readonly Entry[] {
    try {
      return this.sessions.given(entry);
    } catch {
      throw invalidRequest(entry.logId);
    }
  }

  #commitIndex(entry: Entry, given: Entry, inTerm: Term, by: NodeId): boolean {
    const { logId, timeMs, kind, membership } = given;
    let request: KvRequest | null = null;
    let response: KvResponse | undefined;
    let isFirst = true;
    if (kind === 'normal') {
      request = requestIn(given);
      isFirst = !this.#indexOfCall.has(request.callId);
      this.#indexOfCall.set(request.callId, logId.index);
      response = this.#apply(request, { logId, timeMs });
      this.#remember(request.key, logId.index);
    }
    if (membership !== null) {
      this.#membership = { logId, membership };
      this.#memberships.push(logId);
    }
    this.#entries.push({ entry, given, inTerm, by, request, response, digest: digestOf(this.#state) });
    return isFirst;
  }

  /** Returns the value that a read must return once `index` is applied. */
  valueAt(key: string, index: LogIndex): number | null | readonly number[] {
    const versions = this.#versions.get(key) ?? [];
    let low = 0;
    let high = versions.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((versions[middle]?.index ?? 0) <= index) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    const version = versions[low - 1];
    if (isListKey(key)) {
      return listOf(this.#state.get(key)).slice(0, version?.value ?? 0);
    }
    return version?.value ?? null;
  }

  #apply(request: KvRequest, context: KvApplyContext): KvResponse {
    try {
      return applyKv(this.#state, request, context);
    } catch (error) {
      if (error instanceof KvMismatchError) {
        return THREW;
      }
      throw error;
    }
  }

  #remember(key: string, index: LogIndex): void {
    const value = this.#state.get(key);
    if (value === undefined) {
      return;
    }
    const versions = this.#versions.getOrInsert(key, []);
    versions.push({ index, value: typeof value === 'number' ? value : value.length });
  }
}

function requestIn({ logId, payload }: Entry): KvRequest {
  try {
    return kvCodec.decodeRequest(payload);
  } catch {
    throw invalidRequest(logId);
  }
}

function invalidRequest({ term, index }: LogId): SafetyViolation {
  return new SafetyViolation('only requests are committed', `entry ${term}:${index} is not a valid request`);
}

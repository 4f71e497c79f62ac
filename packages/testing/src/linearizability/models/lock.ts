/**
 * The model of locks with leases. One owner holds a lock until it is released or expires, and the fencing token
 * increases with every grant. Expiry uses the service's clock, which every response reports.
 */
import { accepted, groupByKey, type Model, REJECTED, type Step } from '../model.ts';

/** An operation on a lock. */
export type LockInput =
  /** Succeeds only if the lock is free, even for its current owner. `ttlMs` is `null` for a lock that never expires. */
  | { readonly type: 'acquire'; readonly lock: string; readonly owner: string; readonly ttlMs: number | null }
  /** Makes the lease end `ttlMs` after the renewal is applied, if the owner still holds the lock with that token. */
  | {
      readonly type: 'renew';
      readonly lock: string;
      readonly owner: string;
      readonly token: number;
      readonly ttlMs: number;
    }
  | { readonly type: 'release'; readonly lock: string; readonly owner: string; readonly token: number }
  | { readonly type: 'holder'; readonly lock: string };

/** The output of every lock operation. */
export interface LockOutput {
  /** True if the lock was granted, renewed or released. For `holder`, true if the lock is held. */
  readonly isDone: boolean;
  /** The fencing token, for a successful `acquire` or `holder`. Otherwise `null`. */
  readonly token: number | null;
  /** The owner, for a successful `holder`. Otherwise `null`. */
  readonly owner: string | null;
  /**
   * The service's time when it applied the operation, in integer milliseconds. It must never decrease from one
   * operation to the next. A lease that ends at 100 has expired at 100.
   */
  readonly timeMs: number;
}

/** The owner of a lock and the end of its lease. */
export interface Holder {
  readonly owner: string;
  /** False if the lock was granted by an `acquire` with an unknown outcome, and its token has not been seen. */
  readonly isTokenKnown: boolean;
  /** The lease ends in `[endMinMs, endMaxMs]`. The bounds differ after an operation with an unknown outcome. */
  readonly endMinMs: number;
  readonly endMaxMs: number;
}

/** The state of one lock in {@link lockModel}. */
export interface LockState {
  readonly holder: Holder | null;
  /** The token of the last grant, or a lower bound if it is unknown. 0 if the lock was never granted. */
  readonly token: number;
  /** A lower bound on the service's time. */
  readonly timeMs: number;
  /** The TTL set by the last operation if that operation's time is unknown. Otherwise `null`. */
  readonly openTtlMs: number | null;
}

const UNLOCKED: LockState = { holder: null, token: 0, timeMs: 0, openTtlMs: null };

/**
 * Returns the model of locks with leases and fencing tokens. Histories are partitioned by lock.
 *
 * If an `acquire` has an unknown outcome, its token is unknown too. The model then accepts any rejected renewal or
 * release, because that may have used the wrong token.
 */
export function lockModel(): Model<LockInput, LockOutput, LockState> {
  return {
    name: 'lock',
    initial: () => UNLOCKED,
    step(state, input, output) {
      if (output === undefined) {
        return stepUnknown(state, input);
      }
      const now = advance(state, output.timeMs);
      return now === null ? REJECTED : stepKnown(now, input, output);
    },
    key: keyOf,
    isReadOnly: (input) => input.type === 'holder',
    appliedAt: (_input, { timeMs }) => timeMs,
    partition: (operations) => groupByKey(operations, (input) => input.lock),
    describe,
    describeState: describeLock,
  };
}

function stepKnown(state: LockState, input: LockInput, output: LockOutput): Step<LockState> {
  switch (input.type) {
    case 'acquire':
      if (!output.isDone) {
        return whileHeld(state);
      }
      return output.token === null ? REJECTED : grant(whenFree(state), { ...input, token: output.token });
    case 'holder':
      if (!output.isDone) {
        return whenFree(state);
      }
      return output.owner === null || output.token === null
        ? REJECTED
        : whileHeldBy(state, { owner: output.owner, token: output.token });
    case 'renew':
    case 'release': {
      if (!output.isDone) {
        return whenNotHeldBy(state, input);
      }
      const held = whileHeldBy(state, input);
      if (!held.ok) {
        return REJECTED;
      }
      return accepted(input.type === 'release' ? { ...held.state, holder: null } : extend(held.state, input.ttlMs));
    }
    default:
      return REJECTED;
  }
}

/** Applies an operation with an unknown outcome, at the earliest possible time or any later one. */
function stepUnknown(state: LockState, input: LockInput): Step<LockState> {
  const { holder, timeMs } = state;
  if (input.type === 'holder') {
    return accepted(state);
  }
  if (input.type === 'acquire') {
    const sinceMs = Math.max(timeMs, holder?.endMinMs ?? timeMs);
    if (sinceMs === Number.POSITIVE_INFINITY) {
      return REJECTED;
    }
    const endMinMs = input.ttlMs === null ? Number.POSITIVE_INFINITY : sinceMs + input.ttlMs;
    return accepted({
      holder: { owner: input.owner, isTokenKnown: false, endMinMs, endMaxMs: Number.POSITIVE_INFINITY },
      token: state.token + 1,
      timeMs: sinceMs,
      openTtlMs: input.ttlMs,
    });
  }
  if (holder === null || holder.endMaxMs <= timeMs || matches(state, input) === 'no') {
    return REJECTED;
  }
  const known: LockState = { ...state, token: input.token };
  if (input.type === 'release') {
    return accepted({ ...known, holder: null, openTtlMs: null });
  }
  const endMinMs = timeMs + input.ttlMs;
  const endMaxMs = holder.endMaxMs - 1 + input.ttlMs;
  return accepted({
    ...known,
    holder: { owner: holder.owner, isTokenKnown: true, endMinMs, endMaxMs },
    openTtlMs: input.ttlMs,
  });
}

/** Returns the state at `timeMs`, or `null` if that is before the previous operation. */
function advance(state: LockState, timeMs: number): LockState | null {
  const { holder, openTtlMs } = state;
  if (timeMs < state.timeMs) {
    return null;
  }
  if (holder === null || openTtlMs === null) {
    return { ...state, timeMs, openTtlMs: null };
  }
  const endMaxMs = Math.min(holder.endMaxMs, timeMs + openTtlMs);
  return { ...state, holder: { ...holder, endMaxMs }, timeMs, openTtlMs: null };
}

function whenFree(state: LockState): Step<LockState> {
  const { holder, timeMs } = state;
  return holder === null || holder.endMinMs <= timeMs ? accepted({ ...state, holder: null }) : REJECTED;
}

function whileHeld(state: LockState): Step<LockState> {
  const { holder, timeMs } = state;
  if (holder === null || holder.endMaxMs <= timeMs) {
    return REJECTED;
  }
  if (holder.endMinMs > timeMs) {
    return accepted(state);
  }
  return accepted({ ...state, holder: { ...holder, endMinMs: timeMs + 1 } });
}

interface Claim {
  readonly owner: string;
  readonly token: number;
}

function whileHeldBy(state: LockState, claim: Claim): Step<LockState> {
  const held = whileHeld(state);
  if (!held.ok || held.state.holder === null || matches(state, claim) === 'no') {
    return REJECTED;
  }
  return accepted({ ...held.state, holder: { ...held.state.holder, isTokenKnown: true }, token: claim.token });
}

function whenNotHeldBy(state: LockState, claim: Claim): Step<LockState> {
  return matches(state, claim) === 'yes' ? whenFree(state) : accepted(state);
}

function matches({ holder, token }: LockState, claim: Claim): 'yes' | 'maybe' | 'no' {
  if (holder === null || holder.owner !== claim.owner) {
    return 'no';
  }
  if (holder.isTokenKnown) {
    return claim.token === token ? 'yes' : 'no';
  }
  return claim.token >= token ? 'maybe' : 'no';
}

function grant(free: Step<LockState>, claim: Claim & { readonly ttlMs: number | null }): Step<LockState> {
  if (!free.ok || claim.token <= free.state.token) {
    return REJECTED;
  }
  const endMs = claim.ttlMs === null ? Number.POSITIVE_INFINITY : free.state.timeMs + claim.ttlMs;
  const holder = { owner: claim.owner, isTokenKnown: true, endMinMs: endMs, endMaxMs: endMs };
  return accepted({ ...free.state, holder, token: claim.token });
}

function extend(state: LockState, ttlMs: number): LockState {
  const endMs = state.timeMs + ttlMs;
  return state.holder === null ? state : { ...state, holder: { ...state.holder, endMinMs: endMs, endMaxMs: endMs } };
}

function keyOf({ holder, token, timeMs, openTtlMs }: LockState): string {
  if (holder === null || holder.endMaxMs <= timeMs) {
    return `${timeMs} ${token}`;
  }
  const { owner, isTokenKnown, endMinMs, endMaxMs } = holder;
  return `${timeMs} ${token} ${isTokenKnown} ${endMinMs} ${endMaxMs} ${openTtlMs} ${owner}`;
}

function describe(input: LockInput, output: LockOutput | undefined): string {
  return `${describeInput(input)} → ${output === undefined ? '?' : describeOutput(input, output)}`;
}

function describeInput(input: LockInput): string {
  switch (input.type) {
    case 'acquire':
      return `acquire ${input.lock} as ${input.owner}${input.ttlMs === null ? '' : ` for ${input.ttlMs}`}`;
    case 'renew':
      return `renew ${input.lock} as ${input.owner} #${input.token} for ${input.ttlMs}`;
    case 'release':
      return `release ${input.lock} as ${input.owner} #${input.token}`;
    default:
      return `holder of ${input.lock}`;
  }
}

function describeOutput(input: LockInput, { isDone, owner, token, timeMs }: LockOutput): string {
  if (input.type === 'holder') {
    return `${isDone ? `${owner} #${token}` : 'none'} @${timeMs}`;
  }
  const word = isDone ? 'done' : 'rejected';
  return `${input.type === 'acquire' && isDone ? `#${token}` : word} @${timeMs}`;
}

function describeLock({ holder, token, timeMs }: LockState): string {
  if (holder === null || holder.endMaxMs <= timeMs) {
    return `free @${timeMs}`;
  }
  const { owner, isTokenKnown, endMinMs, endMaxMs } = holder;
  const until = endMinMs === endMaxMs ? `${endMinMs}` : `${endMinMs} to ${endMaxMs}`;
  return `${owner} #${isTokenKnown ? '' : '≥'}${token} until ${until.replaceAll('Infinity', '∞')} @${timeMs}`;
}

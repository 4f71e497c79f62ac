/** The model of a key-value store with single-key operations and atomic lists by prefix. */
import { accepted, type HeldValue, type Model, type Precision, REJECTED } from '../model.ts';
import type { Operation } from '../operation.ts';
import type { KeyValueInput, KeyValueOutput, ListedEntries } from './key-value-operations.ts';
import { partitionKeys, weakenLists } from './key-value-operations.ts';
import { describeCasOutput } from './register.ts';
import { describeScalar, mergeUnseen, type Scalar } from './scalar.ts';

/** The state of {@link keyValueModel}: the existing keys and their values. */
export type KeyValueState = ReadonlyMap<string, Scalar>;

/**
 * Returns the model of a key-value store with get, put, delete, compare-and-set and list.
 *
 * The operations on each key are checked separately, unless a `list` connects keys. For example, a list of the prefix
 * `a/` reads `a/1` and `a/2` atomically, so their operations are checked together. A cheaper check comes first: `a/1`
 * alone and `a/2` alone, with the list treated as a `get` of that key.
 */
export function keyValueModel(): Model<KeyValueInput, KeyValueOutput, KeyValueState> {
  return {
    name: 'key-value store',
    initial: () => new Map(),
    step: (state, input, output) => {
      if (input.type === 'list') {
        const isSeen = output === undefined || differencesOf(state, input.prefix, output).length === 0;
        return isSeen ? accepted(state) : REJECTED;
      }
      return stepKey(state, input, output);
    },
    key: keyOfState,
    isReadOnly: (input, output) => {
      const isRead = input.type === 'get' || input.type === 'list';
      const isDeclinedWrite = output === false && input.type !== 'put';
      return isRead || isDeclinedWrite;
    },
    isOverwrite: (input, output) => {
      const hasNoOutput = output === undefined || output === null;
      return input.type === 'delete' ? hasNoOutput : input.type === 'put';
    },
    parts: {
      partOf: (input) => (input.type === 'list' ? null : input.key),
      differences: (state, input, output) => (input.type === 'list' ? differencesOf(state, input.prefix, output) : []),
    },
    values: {
      writtenBy,
      neededBy,
      isHeld: (state, { part, value }) => (state.get(part) ?? null) === value,
    },
    simplify(operations, precision) {
      // Written values that no operation observes are merged into one value. `null` is never merged, because it means
      // that the key is absent, which a delete or a list can observe.
      const merge = mergeUnseen(new Set([null, ...operations.flatMap((operation) => seenBy(operation, precision))]));
      return (input) => {
        if (input.type === 'put') {
          return { ...input, value: merge(input.value) };
        }
        return input.type === 'cas' ? { ...input, to: merge(input.to) } : input;
      };
    },
    partition: partitionKeys,
    weaken: weakenLists,
    describe: describeKeyValue,
    describeState: describeEntries,
  };
}

type KeyInput = Exclude<KeyValueInput, { readonly type: 'list' }>;

function stepKey(
  state: KeyValueState,
  input: KeyInput,
  output: KeyValueOutput | undefined,
): ReturnType<typeof accepted<KeyValueState>> {
  const current = state.get(input.key) ?? null;
  switch (input.type) {
    case 'get':
      return output === undefined || output === current ? accepted(state) : REJECTED;
    case 'put':
      return accepted(withValue(state, input.key, input.value));
    case 'delete': {
      const isSilent = output === undefined || output === null;
      const isPresent = current !== null;
      return isSilent || output === isPresent ? accepted(withValue(state, input.key, null)) : REJECTED;
    }
    case 'cas': {
      const isReplaced = current === input.from;
      if (output !== undefined && output !== isReplaced) {
        return REJECTED;
      }
      if (isReplaced) {
        return accepted(withValue(state, input.key, input.to));
      }
      // The comparison fails here. If the outcome is unknown, the checker asks whether the operation can take effect in
      // this state, which it cannot. The checker may still place it elsewhere, or leave it out.
      const isOutcomeUnknown = output === undefined;
      return isOutcomeUnknown ? REJECTED : accepted(state);
    }
    default:
      return REJECTED;
  }
}

function withValue(state: KeyValueState, key: string, value: Scalar): KeyValueState {
  if ((state.get(key) ?? null) === value) {
    return state;
  }
  const next = new Map(state);
  if (value === null) {
    next.delete(key);
  } else {
    next.set(key, value);
  }
  return next;
}

/** Returns the keys for which `output` differs from the state. The result is never empty for an invalid output. */
function differencesOf(state: KeyValueState, prefix: string, output: KeyValueOutput): readonly string[] {
  if (!Array.isArray(output)) {
    return [prefix];
  }
  const entries = output as ListedEntries;
  const listed = new Map(entries);
  const hasDuplicateKeys = listed.size < entries.length;
  const differences = [...listed.keys()].filter((key) => {
    const isValidEntry = key.startsWith(prefix) && listed.get(key) !== null;
    return hasDuplicateKeys || !isValidEntry || state.get(key) !== listed.get(key);
  });
  for (const key of state.keys()) {
    if (key.startsWith(prefix) && !listed.has(key)) {
      differences.push(key);
    }
  }
  return differences;
}

function writtenBy(input: KeyValueInput, output: KeyValueOutput | undefined): HeldValue | null {
  switch (input.type) {
    case 'put':
      return { part: input.key, value: input.value };
    case 'delete':
      return output === false ? null : { part: input.key, value: null };
    case 'cas':
      return output === false ? null : { part: input.key, value: input.to };
    default:
      return null;
  }
}

function neededBy(input: KeyValueInput, output: KeyValueOutput): readonly HeldValue[] {
  if (input.type === 'get') {
    return [{ part: input.key, value: output }];
  }
  if (input.type === 'cas') {
    return output === true ? [{ part: input.key, value: input.from }] : [];
  }
  if (input.type === 'delete') {
    return output === false ? [{ part: input.key, value: null }] : [];
  }
  if (input.type === 'put' || !Array.isArray(output)) {
    return [];
  }
  return (output as ListedEntries).map(([part, value]) => ({ part, value }));
}

/**
 * Returns the values that an operation has read or compared with, which `simplify` must keep distinct. With
 * `approximate`, the expected value of a `cas` that did not match is left out.
 */
function seenBy(operation: Operation<KeyValueInput, KeyValueOutput>, precision: Precision): readonly unknown[] {
  const { type, input } = operation;
  const output = type === 'ok' ? operation.output : undefined;
  if (input.type === 'cas') {
    return output === false && precision === 'approximate' ? [] : [input.from];
  }
  if (input.type === 'get' && output !== undefined) {
    return [output];
  }
  return input.type === 'list' && Array.isArray(output) ? (output as ListedEntries).map(([, value]) => value) : [];
}

/** Returns the cache key of a state: its entries as JSON, sorted by key. */
function keyOfState(state: KeyValueState): string {
  if (state.size === 0) {
    return '';
  }
  const entries = [...state];
  if (entries.length > 1) {
    entries.sort(([a], [b]) => (a < b ? -1 : 1));
  }
  return JSON.stringify(entries);
}

function describeKeyValue(input: KeyValueInput, output: KeyValueOutput | undefined): string {
  const unknownMark = output === undefined ? '?' : null;
  switch (input.type) {
    case 'get': {
      const value = unknownMark ?? describeScalar(output as Scalar, 'none');
      return input.listed === undefined
        ? `get ${input.key} → ${value}`
        : `list ${input.listed}: ${input.key} → ${value}`;
    }
    case 'put':
      return `put ${input.key} ${describeScalar(input.value)}${output === undefined ? ' → ?' : ''}`;
    case 'delete': {
      const outcome = unknownMark ?? (output === true ? 'done' : 'none');
      return output === null ? `delete ${input.key}` : `delete ${input.key} → ${outcome}`;
    }
    case 'cas': {
      const { key, from, to } = input;
      return `cas ${key} ${describeScalar(from, 'none')} to ${describeScalar(to, 'none')} → ${describeCasOutput(output)}`;
    }
    default:
      return `list ${input.prefix}* → ${unknownMark ?? describeListed(output)}`;
  }
}

/** Describes the output of a `list`, even an invalid output that is not an array. */
function describeListed(output: KeyValueOutput | undefined): string {
  return Array.isArray(output) ? describeEntries(new Map(output as ListedEntries)) : JSON.stringify(output);
}

function describeEntries(entries: KeyValueState): string {
  const sorted = [...entries].sort(([a], [b]) => (a < b ? -1 : 1));
  return `{${sorted.map(([key, value]) => `${key}: ${describeScalar(value)}`).join(', ')}}`;
}

/**
 * Splits a state into rows, so that a line-by-line diff of two states shows where they differ. Equal states give equal
 * rows, regardless of which objects are shared within each state.
 */

import { types } from 'node:util';
import type { StateRecord } from '../base/ports/state-machine.ts';
import { BUDGET_RECORD, CLUSTER_VERSION_RECORD, SECRET_RECORD } from '../codec/snapshot-records.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import { ValueCodec } from '../data/msgpack-codec.ts';
import { toTaggedJson } from '../data/tagged-json.ts';
import { containerTypeOf, hasHoles } from '../data/value-format.ts';
import type { StoredRow } from './progress.ts';

/** One part of a state, as JSON data. docs/reference/cli.md lists the tags for the types that JSON lacks. */
export interface StateRow {
  /**
   * The path from the root of the state. Each step is one of these:
   *
   * - the name of a field or of an LMDB table, or an index in an array;
   * - `{ key }` in a `Map` or a table, `{ member }` in a `Set`, or `{ name }` in an object without a prototype;
   * - `{ entry }` in a `Map` or `{ item }` in a `Set`: the position of a key or member that is itself a container;
   * - `{ record }`: the name of one of the library's own records.
   */
  readonly path: readonly JsonValue[];
  readonly value: JsonValue;
}

type Member = readonly [step: JsonValue, value: unknown];

/** A container whose members are being listed. */
interface OpenContainer {
  readonly container: object;
  readonly path: readonly JsonValue[];
  readonly members: Iterator<Member, void>;
  reachesCycle: boolean;
}

const values = new ValueCodec('value');

/**
 * Yields a row for each value that has no members. An object in an array, `Map` or `Set` is also a single row if it
 * contains no containers. An object that leads to a cycle is listed once, and later occurrences become `{ $ref }`. The
 * function does not recurse, because a state may be nested to any depth.
 */
export function* rowsOfValue(state: unknown): Generator<StateRow, void> {
  const listed = new Map<unknown, readonly JsonValue[]>();
  const open: OpenContainer[] = [];
  const visit = (path: readonly JsonValue[], value: unknown, parent?: OpenContainer): StateRow | null => {
    const target = listed.get(value);
    if (target !== undefined && parent !== undefined) {
      parent.reachesCycle = true;
      return { path, value: { $ref: [...target] } };
    }
    const isInCollection = parent !== undefined && !isRecord(parent.container);
    if (!hasMembers(value)) {
      return { path, value: toTaggedJson(value) };
    }
    const isFlatItem = isInCollection && isRecord(value) && !Object.values(value).some(isContainer);
    if (isFlatItem) {
      return { path, value: toTaggedJson(value) };
    }
    listed.set(value, path);
    open.push({ container: value, path, members: membersOf(value), reachesCycle: false });
    return null;
  };
  const rootRow = visit([], state);
  if (rootRow !== null) {
    yield rootRow;
  }
  for (let current = open.at(-1); current !== undefined; current = open.at(-1)) {
    const next = current.members.next();
    if (next.done === true) {
      close(open, listed);
      continue;
    }
    const [step, member] = next.value;
    const row = visit([...current.path, step], member, current);
    if (row !== null) {
      yield row;
    }
  }
}

/**
 * Returns the row for one of the library's own records. Returns no row for the cached response of a session, which may
 * differ between equal states, and none for the cluster version, so that an upgrade of the library changes no rows. The
 * secret is left out too, because people pass these rows around.
 */
export function rowsOfRecord([name, bytes]: StateRecord): StateRow[] {
  const isOmitted = name.includes('/') || [CLUSTER_VERSION_RECORD, SECRET_RECORD, BUDGET_RECORD].includes(name);
  return isOmitted ? [] : [{ path: [{ record: name }], value: Buffer.from(bytes ?? []).toString('hex') }];
}

export function rowsOfStored({ table, key, bytes }: StoredRow): StateRow[] {
  return table === null
    ? rowsOfRecord([String(key), bytes])
    : [{ path: [table, { key: toTaggedJson(key) }], value: toTaggedJson(values.decode(bytes)) }];
}

function close(open: OpenContainer[], listed: Map<unknown, unknown>): void {
  const closed = open.pop();
  const parent = open.at(-1);
  if (closed?.reachesCycle !== true) {
    listed.delete(closed?.container);
  } else if (parent !== undefined) {
    parent.reachesCycle = true;
  }
}

function isContainer(value: unknown): value is object {
  return typeof value === 'object' && value !== null && containerTypeOf(value) !== null;
}

function isRecord(container: object): boolean {
  return !Array.isArray(container) && !types.isMap(container) && !types.isSet(container);
}

/**
 * True if a value is split into rows for its members. A sparse array is one row, because the rows of its items would
 * not show its length.
 */
function hasMembers(value: unknown): value is object {
  if (!isContainer(value)) {
    return false;
  }
  const isSparse = Array.isArray(value) && hasHoles(value);
  if (isSparse) {
    return false;
  }
  const first = membersOf(value).next();
  return first.done !== true;
}

function* membersOf(container: object): Generator<Member, void> {
  let position = 0;
  if (Array.isArray(container)) {
    yield* container.entries();
  } else if (types.isMap(container)) {
    for (const [key, value] of container) {
      yield isContainer(key) ? [{ entry: position }, [key, value]] : [{ key: toTaggedJson(key) }, value];
      position += 1;
    }
  } else if (types.isSet(container)) {
    for (const member of container) {
      yield isContainer(member) ? [{ item: position }, member] : [{ member: toTaggedJson(member) }, true];
      position += 1;
    }
  } else {
    const isDictionary = containerTypeOf(container) === 'dictionary';
    for (const name of Object.keys(container).sort()) {
      yield [isDictionary ? { name } : name, Reflect.get(container, name)];
    }
  }
}

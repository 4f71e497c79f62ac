/** Decides what the audit events say about the administrative operations of a host. */

import type { Operations } from '../client/protocol.ts';

/**
 * The arguments that are logged. This is an allowlist, so that the contents of a group are never logged. The group's
 * name comes first, so that other arguments cannot push it out of a truncated line.
 */
const LOGGED_FIELDS = [
  'kind',
  'key',
  'id',
  'force',
  'replace',
  'isDraining',
  'hasFailed',
  'host',
  'from',
  'to',
  'kinds',
  'effects',
];

/**
 * The operations that are recorded in the node's event history as well as logged. These operations concern the whole
 * cluster rather than a single group. `read-names` is how a backup or a restore of several groups lists the groups.
 */
const IN_HISTORY: ReadonlySet<keyof Operations> = new Set(['drain', 'read-names', 'begin-pause', 'end-pause']);

/** The length to which logged strings and lists are truncated. It is enough for every valid key. */
const LOGGED_LENGTH_MAX = 256;

interface AuditedOperation {
  readonly action: string;
  readonly args: object;
  readonly isLogOnly: boolean;
}

/**
 * Returns what to record about an operation. Returns `null` for operations that are not audited: polls, and all parts
 * of a transfer but the first.
 * @param argument The argument of the call. Its `operation` is valid, but its other fields have not been validated.
 */
export function auditedOperationOf(argument: unknown): AuditedOperation | null {
  // Safe: `operationOf` has accepted the argument.
  const fields = argument as Readonly<Record<string, unknown>> & { readonly operation: keyof Operations };
  const { operation, snapshotId, offset } = fields;
  const isPoll = operation === 'drain-progress' || operation === 'list-upgrades' || operation === 'check-copy';
  // The first read of a download has no `snapshotId` yet.
  const isLaterRead = operation === 'read-snapshot' && typeof snapshotId === 'string';
  const isLaterWrite = operation === 'write-restore' && typeof offset === 'number' && offset > 0;
  if (isPoll || isLaterRead || isLaterWrite) {
    return null;
  }
  const args = LOGGED_FIELDS.map((name) => {
    const value = fields[name];
    const isList = (name === 'to' || name === 'kinds') && Array.isArray(value);
    return [name, isList ? value.slice(0, LOGGED_LENGTH_MAX).map(loggableValue) : loggableValue(value)];
  });
  return { action: operation, args: Object.fromEntries(args), isLogOnly: !IN_HISTORY.has(operation) };
}

function loggableValue(value: unknown): unknown {
  if (typeof value === 'string') {
    return value.slice(0, LOGGED_LENGTH_MAX);
  }
  return typeof value === 'number' || typeof value === 'boolean' ? value : undefined;
}

/** The mark in the metadata of a member that a newer cluster has replaced. See `cluster/supersession.ts`. */

import type { BasicNode, JsonValue } from '../core/membership/membership.ts';

const MARK = 'zlayer:superseded';

/** Beside the mark, this field holds metadata that is not an object, and so cannot take the mark itself. */
const WRAPPED = 'zlayer:metadata';

/** True if a cluster that has superseded this one runs in the place of this member. */
export function isMarkedSuperseded({ metadata }: Pick<BasicNode, 'metadata'>): boolean {
  return Object(metadata)[MARK] === true;
}

/** Returns a member's metadata for a cluster that takes over its data, and has not been superseded. */
export function withoutMark(metadata: JsonValue | null): JsonValue | null {
  if (!isRecord(metadata) || !isMarkedSuperseded({ metadata })) {
    return metadata;
  }
  const { [MARK]: _mark, ...rest } = metadata;
  if (WRAPPED in rest) {
    return rest[WRAPPED] ?? null;
  }
  return Object.keys(rest).length > 0 ? rest : null;
}

export function withMark(metadata: JsonValue | null): JsonValue {
  return { ...(metadata === null || isRecord(metadata) ? metadata : { [WRAPPED]: metadata }), [MARK]: true };
}

function isRecord(value: JsonValue): value is Readonly<Record<string, JsonValue>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** `host.open`: finds or creates a group, and lets its kind make a handle for this host's replica. */

import { type CallOptions, ConsensusError } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { BOOLEAN, CALL_OPTIONS, checkOptions, Deadline, type OptionRules } from 'zlayer-consensus/toolkit';
import type { GroupName } from '../catalogue/names.ts';
import type { Kind, OpenableKind } from '../routing/kinds.ts';
import { replicaContext } from '../routing/local-replica.ts';
import type { HostParts } from './host-parts.ts';

/** The options of `open`. */
export interface OpenOptions extends CallOptions {
  /** If false, the call fails with `NO_GROUP` instead of creating the group. Default true. */
  readonly create?: boolean | undefined;
}

const OPEN_OPTIONS: OptionRules<OpenOptions> = { ...CALL_OPTIONS, create: BOOLEAN };

/** @internal */
export async function openGroup(
  parts: HostParts,
  name: GroupName,
  options: OpenOptions,
  customOpen?: OpenableKind<unknown>['open'],
): Promise<unknown> {
  const { node, router, settings, checkName } = parts;
  const { clock, config } = handleOf(node).env;
  checkName(name);
  const kind = settings.kinds[name.kind];
  const openHandle = customOpen ?? (isOpenable(kind) ? kind.open.bind(kind) : null);
  if (openHandle === null) {
    throw new TypeError(`the kind '${name.kind}' has no handle to open; use \`host.group\``);
  }
  checkOptions('open', options, OPEN_OPTIONS);
  const deadline = new Deadline(clock, options, config.proposeTimeoutMs, OPEN_OPTIONS);
  const open = (access: 'read' | 'write'): Promise<unknown> =>
    router.route(
      { name, access, local: (replica, timeLimit) => openHandle(replicaContext(parts, name, replica), timeLimit) },
      deadline,
    );
  try {
    // Tries read access first, which works even while the disk is full. Write access is needed only to create the
    // group.
    return await open('read');
  } catch (error) {
    if (options.create === false || !ConsensusError.is(error) || error.code !== 'NO_GROUP') {
      throw error;
    }
  }
  return await open('write');
}

function isOpenable(kind: Kind | undefined): kind is OpenableKind<unknown> {
  return typeof Object(kind)['open'] === 'function';
}

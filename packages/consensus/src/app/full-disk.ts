/**
 * Decides which requests of an application on disk pass while its disks are nearly full: those that free space. Only running
 * a command tells whether it does, so the leader rehearses it.
 */

import { assertSynchronous } from '../base/ports/apply-function.ts';
import { withoutCaller } from '../base/system/async-context.ts';
import { runAtEntry } from '../base/system/entry-globals.ts';
import { copyOfData } from '../data/copy-data.ts';
import { Context, TIMER_RULES_CLUSTER_VERSION, type Write } from './context.ts';
import type { CommandContext } from './handlers.ts';
import { findKey } from './idempotency.ts';
import type { Replica } from './replica.ts';
import type { CommandRequest, SystemRequest } from './requests.ts';
import { isRejection } from './result.ts';
import { type AppTransaction, TIMERS, unpack } from './tables.ts';

/** These only remove rows of the library, or change nothing. */
const FREEING: ReadonlySet<string> = new Set([
  'cancel',
  'discard',
  'discard-pending',
  'expire-keys',
  'clear-index',
  'repeat',
]);

/** A command that frees less has only shortened a number. */
const FREED_BYTES_MIN = 16;

/** Implements `Extension.ignoresDiskSpace`. */
export function freesDiskSpace(replica: Replica, given: unknown, isVersionChange: boolean): boolean {
  const { handle, store } = replica;
  if (isVersionChange || !handle.hasRoomToDelete) {
    return false;
  }
  // A client must open its session before it can delete.
  if (given === undefined) {
    return true;
  }
  // Safe: the request has passed `validate`.
  const request = given as CommandRequest | SystemRequest;
  if (!('system' in request)) {
    const { idempotency } = request;
    const isRepeated = idempotency !== undefined && store.readTables((tables) => findKey(tables, idempotency.key));
    return idempotency?.isClockTick !== true && (Boolean(isRepeated) || frees(replica, request, null));
  }
  const timer = request.system === 'fire' ? store.readTables((tables) => tables.get(TIMERS, request.key)) : undefined;
  if (timer === undefined || timer.atMs === null) {
    return FREEING.has(request.system);
  }
  return frees(replica, { command: timer.command, input: unpack(timer.$packed) }, { key: timer.key, atMs: timer.atMs });
}

/** A command that changes nothing passes too, so that the last call of a loop can say that nothing is left. */
function frees(replica: Replica, { command, input }: CommandRequest, timer: CommandContext['timer']): boolean {
  const { handle, registry, executor, store } = replica;
  const logId = { term: handle.appliedLogId.term, index: handle.appliedLogId.index + 1 };
  const at = { logId, timeMs: handle.logTimeMs(), version: handle.requestVersion, nonce: 0 };
  let opened: AppTransaction | undefined;
  const countWork = (key: string, given: unknown): void => opened?.countWork?.(key, given);
  const rules = { registry, group: executor.group, clusterVersion: TIMER_RULES_CLUSTER_VERSION };
  const context = new Context({ ...rules, transaction: { countWork } }, at, timer);
  let returned: unknown;
  const run = (state: unknown, transaction?: AppTransaction): void => {
    opened = transaction;
    const handler = registry.allCommands.get(command);
    returned = withoutCaller(() => runAtEntry(at, () => handler?.run(state, copyOfData(input), context)));
    assertSynchronous(returned, 'it is refused');
  };
  try {
    const rehearsed = store.rehearse?.(run, { wantsSites: false, maxSavedMembers: 0 });
    if (rehearsed?.growthBytes === undefined || isRejection(returned)) {
      return false;
    }
    const workBytes = (context.close() ?? []).reduce((sum, write) => sum + bytesOf(write, timer), 0);
    const growthBytes = rehearsed.growthBytes + workBytes;
    return growthBytes < -FREED_BYTES_MIN || growthBytes === 0;
  } catch {
    return false;
  } finally {
    context.close();
  }
}

/** A timer that takes the place of the one that has fired adds nothing. */
function bytesOf(write: Write, fired: CommandContext['timer']): number {
  const row = 'row' in write ? write.row : write.timer;
  return row === null || row.key === fired?.key ? 0 : 3 * row.key.length + row.$packed.length;
}

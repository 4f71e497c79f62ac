/** etcd's health probes: `/health`, and `/livez` and `/readyz` with their named checks (`etcdhttp/health.go`). */

import { isError } from 'zlayer-consensus/toolkit';
import type { Member } from '../../member/member.ts';

/** Resolves with the reason for a failure, or with `null`. */
type Check = (member: Member) => Promise<string | null> | string | null;

const serializableRead: Check = (member) => failureOfRead(member, 'stale');

/**
 * Checks that a linearizable read succeeds, which requires a quorum. If there is no leader but the node still reports
 * itself as ready, the read waits for the election. The node must also report itself as ready after the read, because a
 * read can succeed on a member that should get no traffic.
 */
const linearizableRead: Check = async (member) => {
  const isLeaderless = member.node.leaderId() === null && !member.node.health().ready;
  const failure = isLeaderless ? 'RAFT NO LEADER' : await failureOfRead(member, 'linearizable');
  const { ready, reasons } = member.node.health();
  if (failure !== null) {
    return failure;
  }
  return ready ? null : `NOT READY:${reasons.map(({ code }) => code).join()}`;
};

const dataCorruption: Check = ({ node }) =>
  node.health().reasons.find(({ code }) => code === 'STATE_DIVERGED')?.message ?? null;

const nonLearner: Check = ({ isLearner }) => (isLearner ? 'not supported for learner' : null);

const CHECKS: ReadonlyMap<string, Check> = new Map([
  // A member whose state has diverged refuses reads, but counts as live. A restart would not repair it, and would
  // interrupt an operator's repair.
  ['/livez/serializable_read', (member) => (dataCorruption(member) === null ? serializableRead(member) : null)],
  ['/readyz/data_corruption', dataCorruption],
  ['/readyz/serializable_read', serializableRead],
  ['/readyz/linearizable_read', linearizableRead],
  ['/readyz/non_learner', nonLearner],
]);

/** Returns the body of `/health`. With `?serializable=true`, it needs no quorum. */
export async function health(member: Member, query: URLSearchParams): Promise<{ health: string; reason: string }> {
  if (member.setting('alarms').length > 0 && !query.getAll('exclude').includes('NOSPACE')) {
    return { health: 'false', reason: 'ALARM NOSPACE' };
  }
  const isSerializable = query.get('serializable') === 'true';
  if (!isSerializable && member.node.leaderId() === null) {
    return { health: 'false', reason: 'RAFT NO LEADER' };
  }
  const check = isSerializable ? serializableRead : linearizableRead;
  const failure = await check(member);
  return { health: `${failure === null}`, reason: failure ?? '' };
}

/** True for `/livez`, `/readyz` and the paths of their checks. */
export function isProbe(path: string): boolean {
  return path === '/livez' || path === '/readyz' || CHECKS.has(path);
}

/**
 * Runs the checks at or below a path, except those named by `?exclude`. The text lists each check's result if a check
 * has failed or `?verbose` is given.
 */
export async function probe(
  member: Member,
  path: string,
  query: URLSearchParams,
): Promise<{ readonly isOk: boolean; readonly text: string }> {
  let isOk = true;
  let text = '';
  for (const [checkPath, check] of CHECKS) {
    const name = checkPath.slice(checkPath.lastIndexOf('/') + 1);
    const isBelowPath = checkPath === `${path}/${name}`;
    const isSelected = isBelowPath ? !query.getAll('exclude').includes(name) : checkPath === path;
    if (isSelected) {
      const failure = await check(member);
      isOk &&= failure === null;
      text += failure === null ? `[+]${name} ok\n` : `[-]${name} failed: ${failure}\n`;
    }
  }
  if (!isOk) {
    return { isOk, text };
  }
  return { isOk, text: query.has('verbose') ? `${text}ok\n` : 'ok\n' };
}

async function failureOfRead(member: Member, consistency: 'linearizable' | 'stale'): Promise<string | null> {
  try {
    return await member.read(consistency, () => null);
  } catch (error) {
    return `RANGE ERROR:${isError(error) ? error.message : String(error)}`;
  }
}

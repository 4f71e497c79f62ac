/** Runs a job at most once: a node claims the job first, and all nodes agree on which claim came first. */
import { randomUUID } from 'node:crypto';
import { ConsensusError, type ConsensusNode } from 'zlayer-consensus';

export interface Claim {
  /** Identifies one attempt rather than a node, because a restarted node does not know how far its attempt got. */
  readonly attempt: string;
  readonly nodeId: number;
  readonly claimedMs: number;
  readonly isDone: boolean;
}

export type Claims = Map<string, Claim>;

export type ClaimRequest =
  | { readonly type: 'claim'; readonly job: string; readonly attempt: string; readonly nodeId: number }
  | { readonly type: 'finish' | 'release'; readonly job: string; readonly attempt: string };

export type JobNode = ConsensusNode<ClaimRequest, Claim | undefined, Claims>;

/** Claims expire after this time, so a job's name must not be reused later. */
const RETENTION_MS = 30 * 24 * 60 * 60 * 1000;

/** Returns the job's current claim, if any. Every request is idempotent. */
export function applyClaim(claims: Claims, request: ClaimRequest, context: { timeMs: number }): Claim | undefined {
  const { job, attempt } = request;
  const held = claims.get(job);
  if (request.type === 'claim' && held === undefined) {
    for (const [old, { claimedMs }] of claims) {
      if (context.timeMs - claimedMs <= RETENTION_MS) break;
      claims.delete(old);
    }
    claims.set(job, { attempt, nodeId: request.nodeId, claimedMs: context.timeMs, isDone: false });
  } else if (held?.attempt === attempt && !held.isDone) {
    if (request.type === 'finish') claims.set(job, { ...held, isDone: true });
    if (request.type === 'release') claims.delete(job);
  }
  return claims.get(job);
}

/** Runs the job unless it is already claimed. If `work` fails, the claim remains, because its progress is unknown. */
export async function runOnce(node: JobNode, job: string, work: () => Promise<void>): Promise<boolean> {
  const attempt = randomUUID();
  const claim = await proposeWithRetry(node, { type: 'claim', job, attempt, nodeId: node.nodeId });
  if (claim?.attempt !== attempt) return false;
  await work();
  await proposeWithRetry(node, { type: 'finish', job, attempt });
  return true;
}

/** Allows a job to run again. Call it after confirming that the attempt has ended, and checking what it did. */
export async function release(node: JobNode, job: string, { attempt }: Claim): Promise<void> {
  await proposeWithRetry(node, { type: 'release', job, attempt });
}

/** Retries while the outcome is unknown, which is safe because claims are idempotent. */
function proposeWithRetry(node: JobNode, request: ClaimRequest): Promise<Claim | undefined> {
  return node.propose(request).catch((error: unknown) => {
    if (ConsensusError.is(error) && error.code === 'INDETERMINATE') return proposeWithRetry(node, request);
    throw error;
  });
}

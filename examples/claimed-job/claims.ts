/** Jobs that never run twice: whoever wants to run one claims it first, and all nodes agree on whose claim came first. */
import { randomUUID } from 'node:crypto';
import { type ConsensusNode, IndeterminateError } from 'zlayer-consensus';

export interface Claim {
  /** Of one attempt, not of a node: one that was restarted does not know how far it came. */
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

/** Claims are forgotten after so long: a job's name must not come again later. */
const KEPT_MS = 30 * 24 * 60 * 60 * 1000;

/** Returns whose the job is, if it is anybody's. A request that is repeated changes nothing. */
export function applyClaim(claims: Claims, request: ClaimRequest, context: { timeMs: number }): Claim | undefined {
  const { job, attempt } = request;
  const held = claims.get(job);
  if (request.type === 'claim' && held === undefined) {
    for (const [old, { claimedMs }] of claims) {
      if (context.timeMs - claimedMs <= KEPT_MS) break;
      claims.delete(old);
    }
    claims.set(job, { attempt, nodeId: request.nodeId, claimedMs: context.timeMs, isDone: false });
  } else if (held?.attempt === attempt && !held.isDone) {
    if (request.type === 'finish') claims.set(job, { ...held, isDone: true });
    if (request.type === 'release') claims.delete(job);
  }
  return claims.get(job);
}

/** Runs the job, unless it is claimed already. If `work` fails, the claim stays: nobody knows what was done. */
export async function runOnce(node: JobNode, job: string, work: () => Promise<void>): Promise<boolean> {
  const attempt = randomUUID();
  const claim = await proposeSurely(node, { type: 'claim', job, attempt, nodeId: node.nodeId });
  if (claim?.attempt !== attempt) return false;
  await work();
  await proposeSurely(node, { type: 'finish', job, attempt });
  return true;
}

/** Lets a job run again, for a person who has seen that the attempt is over and what it has done. */
export async function release(node: JobNode, job: string, { attempt }: Claim): Promise<void> {
  await proposeSurely(node, { type: 'release', job, attempt });
}

/** An answer that was lost on the way is asked for again. */
function proposeSurely(node: JobNode, request: ClaimRequest): Promise<Claim | undefined> {
  return node.propose(request).catch((error: unknown) => {
    if (error instanceof IndeterminateError) return proposeSurely(node, request);
    throw error;
  });
}

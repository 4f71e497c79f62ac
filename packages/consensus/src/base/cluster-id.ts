/**
 * The id of a cluster. One that took over another's data (`recoverQuorum`, `restoreBackup`) names its predecessors, so
 * that its members can recognise them:
 *
 *   STORE/UNIQUE after FORMER after FORMER ...
 */

const AFTER = ' after ';

/** Keeps the id short enough to send. */
const FORMER_MAX = 4;

export interface ClusterOrigin {
  /** The store in which the id is made. */
  readonly instanceId: string;
  readonly uniqueId: string;
  /** The cluster whose data it takes over; `null` when it starts empty. */
  readonly formerId: string | null;
}

export function makeClusterId({ instanceId, uniqueId, formerId }: ClusterOrigin): string {
  const former = formerId === null ? [] : formerId.split(AFTER).slice(0, FORMER_MAX);
  return [`${instanceId}/${uniqueId}`, ...former].join(AFTER);
}

/** Has this cluster taken over the data of the other one? */
export function hasTakenOver(clusterId: string, otherId: string): boolean {
  const [other] = otherId.split(AFTER);
  return clusterId
    .split(AFTER)
    .slice(1)
    .some((former) => former === other);
}

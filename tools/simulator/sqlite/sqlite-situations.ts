/** The situations that the workload `sqlite` exists to reach. */

export const SQLITE_SITUATIONS = [
  'batch undone by that of another node',
  'duplicate entry',
  'part of a large batch',
  'transaction repeated under the lease',
  'open transaction lost after it had begun',
  'commit lost with the lease',
  'handover of the lease',
  'handover to a node that has crashed',
  'handover to a node that has closed',
  'handover to a node that no longer waits',
  'handover in a rejected entry',
  'transaction on top of a pending batch',
  'transaction lost with the batch below it',
  'error under a lease that is older than its call',
  'error that rolls back the whole SQLite transaction',
  'error of a stale attempt withheld',
  'function not applied after it had run',
  'functions rolled back together',
  'SQLITE_BUSY',
  'commit of a deferred transaction',
  'unknown outcome that was applied',
  'unknown outcome that was not applied',
  'crash with a transaction in the file',
  'torn WAL',
  'snapshot installed',
  'graceful restart',
  'time in SQL on a node with a wrong clock',
] as const;

export type SqliteSituation = (typeof SQLITE_SITUATIONS)[number];

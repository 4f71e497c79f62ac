/** The situations that the workload `deploy` exists to reach. */

import type { VerdictSituation } from '../verdict-situations.ts';

export const DEPLOY_SITUATIONS = [
  'rolling deployments',
  'deployments all at once',
  'rollbacks',
  'incompatible releases',
  'refused starts',
  'failed migrations',
  'closed ports',
  'wrong leaders',
  'joins',
  'replaced states',
  'interrupted replacements',
  'STATE_DIVERGED',
  'STATES_DIFFER',
  'granted drains',
  'refused drains',
  'replacements with slow syncs',
  'reads during a replacement',
  'watch results during a replacement',
] as const;

export type DeploySituation = (typeof DEPLOY_SITUATIONS)[number] | VerdictSituation;

/** The situations that the workload `deploy` exists to reach. */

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
] as const;

export type DeploySituation = (typeof DEPLOY_SITUATIONS)[number];

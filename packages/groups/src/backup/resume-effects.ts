/** Ends the hold that a restore has put on a group's timers and effects, from any host. */

import type { OperatorApi } from 'zlayer-consensus/app';
import { type Deadline, schema as is } from 'zlayer-consensus/toolkit';
import type { Catalogue } from '../catalogue/catalogue.ts';
import type { GroupName } from '../catalogue/names.ts';
import { bodyOf, EMPTY_BODY, type RemoteMethod, serve } from '../replicas/remote-method.ts';
import type { Maintenance, MaintenanceCall, Router } from '../routing/router.ts';

/** Responds with true if the group was held. */
const RESUME: RemoteMethod<null, boolean> = {
  name: 'resume-effects',
  request: EMPTY_BODY,
  response: bodyOf(is.boolean),
};

export const resume: Maintenance = serve(RESUME, async (_request, { replica: leader, limit }: MaintenanceCall) => {
  // Safe: an application has added these members to its node.
  const api = leader.node as typeof leader.node & OperatorApi;
  return leader.handle.appStatus() !== null && (await api.effects.resume(limit));
});

/** Resolves with true if the group exists, and was held. */
export async function resumeGroup(
  { catalogue, router }: { readonly catalogue: Catalogue; readonly router: Router },
  name: GroupName,
  deadline: Deadline,
): Promise<boolean> {
  await catalogue.sync(deadline);
  const record = catalogue.find(name);
  return record !== undefined && (await router.maintain(record, RESUME, null, deadline));
}

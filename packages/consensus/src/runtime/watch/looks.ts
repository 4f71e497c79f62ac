/** Those who look at a running node again and again, and say what they see. */
import type { Group } from '../../group/group.ts';
import type { VersionSwitchParts } from '../peers/version-switch.ts';
import { VersionSwitch } from '../peers/version-switch.ts';
import type { CatchingUpParts } from './catching-up.ts';
import { CatchingUp } from './catching-up.ts';
import type { EventLogParts } from './event-log.ts';
import { EventLog } from './event-log.ts';
import type { SlowApplyParts } from './slow-apply.ts';
import { SlowApply } from './slow-apply.ts';
import type { SlowDiskParts } from './slow-disk.ts';
import { SlowDisk } from './slow-disk.ts';
import type { SlowLeaderParts } from './slow-leader.ts';
import { SlowLeader } from './slow-leader.ts';
import type { StalledLogParts } from './stalled-log.ts';
import { StalledLog } from './stalled-log.ts';

type Parts = Omit<EventLogParts, 'electionMs'> &
  Omit<StalledLogParts, 'core'> &
  VersionSwitchParts &
  CatchingUpParts &
  SlowApplyParts &
  SlowDiskParts &
  Omit<SlowLeaderParts, 'status' | 'changes'> & { readonly group: Group };

export function makeLooks(parts: Parts): readonly { look(): void }[] {
  const { group, config } = parts;
  return [
    new EventLog({ ...parts, electionMs: 2 * config.electionTimeoutMaxMs }),
    new StalledLog({ ...parts, core: group.core }),
    new SlowLeader({ ...parts, status: () => group.status, changes: group.changes }),
    new SlowApply(parts),
    new CatchingUp(parts),
    new SlowDisk(parts),
    new VersionSwitch(parts),
  ];
}

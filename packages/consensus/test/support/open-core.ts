/** A core that exposes its internal state to tests. */

import { RaftCore } from '../../src/core/raft.ts';
import type { CoreState } from '../../src/core/state.ts';
import { Status } from '../../src/core/status.ts';
import type { Group } from '../../src/engine/group.ts';

export class OpenCore extends RaftCore {
  get state(): Readonly<CoreState> {
    return Status.stateOf(this.status);
  }
}

/** For tests that observe or replace the steps of a running node. */
export function steppedCore(group: Group): RaftCore {
  // The view is the core itself.
  return group.core as RaftCore;
}

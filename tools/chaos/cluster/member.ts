/** One place of the cluster: the node that has it, its process and its directory, and what is being done to it. */
import type { NodeHandle } from './node-handle.ts';

/** The ID distance between successive nodes in a slot: node 23 is the third node in the third slot. */
const GENERATION = 10;

export class Member {
  /** Zero-based. */
  readonly place: number;
  /** Changes when the node is replaced. */
  nodeId: number;
  /** `null` while no process is running. */
  handle: NodeHandle | null = null;
  isPaused = false;
  /** True while a nemesis has the exclusive right to start, stop or pause the process. */
  isClaimed = false;
  /** True if the harness stopped the node or filled its disk, so that a stop is not a finding. */
  isStopExpected = false;
  /** The reason why the node stopped on its own, or `null` if it has not since its last start. */
  stopped: string | null = null;

  constructor(place: number) {
    this.place = place;
    this.nodeId = place + 1;
  }

  /** Returns the ID for a node that replaces this one. */
  nextNodeId(): number {
    return this.nodeId + GENERATION;
  }

  /** True if the node can respond to commands. */
  get isUp(): boolean {
    return this.handle?.isRunning === true && !this.isPaused && this.stopped === null;
  }
}

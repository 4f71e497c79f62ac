/** Starts, kills, pauses and queries the node processes. Each node occupies a slot: an address and a disk. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ConsensusConfig } from 'zlayer-consensus';
import { RpcClient } from '../../shared/rpc.ts';
import type { WorkloadChoice } from '../cli/arguments.ts';
import type { ClusterNetwork } from '../network/cluster-network.ts';
import type { Launcher } from '../support/launch.ts';
import type { NodeCommands, NodeSetup, NodeStatus, NodeStopped } from './node-commands.ts';

/** The ID distance between successive nodes in a slot: node 23 is the third node in the third slot. */
const GENERATION = 10;

/** One slot of the cluster: the node that occupies it, its process, and the faults that affect it. */
export class Member {
  /** Zero-based. */
  readonly slot: number;
  /** Changes when the node is replaced. */
  nodeId: number;
  /** `null` while no process is running. */
  handle: RpcClient<NodeCommands> | null = null;
  isPaused = false;
  /** True while a nemesis has the exclusive right to start, stop or pause the process. */
  isClaimed = false;
  /** True if the harness stopped the node or filled its disk, so that a stop is not a finding. */
  isStopExpected = false;
  /** The reason why the node stopped on its own, or `null` if it has not since its last start. */
  stopped: string | null = null;

  constructor(slot: number) {
    this.slot = slot;
    this.nodeId = slot + 1;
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

/** The timeouts are short enough for many elections per minute, and long enough for a busy machine. */
const NODE_CONFIG: Partial<ConsensusConfig> = Object.freeze({
  clusterName: 'chaos',
  heartbeatIntervalMs: 100,
  electionTimeoutMinMs: 500,
  electionTimeoutMaxMs: 1000,
  rpcTimeoutMs: 2000,
  // Low thresholds, so that snapshots are built, sent and installed constantly.
  snapshotLogsSinceLast: 400,
  maxInSnapshotLogToKeep: 50,
  snapshotTimeoutMs: 10_000,
  // The disks are small, and the `disk-full` nemesis must be able to cause ENOSPC.
  minFreeDiskBytes: 0,
});

/** Includes opening and verifying the storage on a busy machine. */
const START_MS = 30_000;
const STOP_MS = 10_000;
const COMMAND_TIMEOUT_MS = 12_000;
const FORM_MS = 120_000;
const STATUS_MS = 700;
const POLL_MS = 50;

export interface ClusterOptions {
  readonly nodes: number;
  readonly run: string;
  readonly network: ClusterNetwork;
  readonly launcher: Launcher;
  /** Contains one directory per slot, which contains one directory per node. */
  readonly dataDirectory: string;
  readonly logDirectory: string;
  readonly isStateOnDisk: boolean;
  /** Returns `leaseReads` for the next process. */
  readonly nextLeaseReads: () => boolean;
  readonly backupLocation: string | undefined;
  /** The Node.js of the first slots. */
  readonly executables: readonly string[];
  readonly workload: WorkloadChoice;
  /** Returns extra environment variables for the process in a slot, for example to fake its clock. */
  readonly environmentOf: (slot: number) => Readonly<Record<string, string>>;
  /** Called whenever a node process has started, since its port or node ID may have changed. */
  readonly onMoved: (member: Member, clientPort: number) => void;
  /** Called when a node stops unexpectedly. */
  readonly onUnexpectedStop: (member: Member, message: string) => void;
}

export interface MemberStatus extends NodeStatus {
  readonly member: Member;
}

export class Cluster {
  readonly members: readonly Member[];
  readonly #options: ClusterOptions;

  constructor(options: ClusterOptions) {
    this.#options = options;
    this.members = Array.from({ length: options.nodes }, (_, slot) => new Member(slot));
  }

  /** Starts all nodes, and waits until they serve as one cluster. A database starts from `importFile`. */
  async form(importFile?: string): Promise<void> {
    for (const member of this.members) {
      await mkdir(this.directoryOf(member), { recursive: true });
      await writeFile(join(this.directoryOf(member), 'create-cluster'), '');
    }
    await Promise.all(this.members.map((member) => this.start(member, importFile)));
    await Promise.all(this.members.map((member) => this.call(member, 'serve', { timeoutMs: FORM_MS }, FORM_MS)));
  }

  directoryOf({ slot, nodeId }: Member): string {
    return join(this.slotDirectory(slot), `node-${nodeId}`);
  }

  slotDirectory(slot: number): string {
    return join(this.#options.dataDirectory, `slot-${slot + 1}`);
  }

  addressOf({ slot }: Member): string {
    return this.#options.network.slot(slot).peerAddress;
  }

  /** Starts the process of a member on its existing data. The node may still be starting afterwards. */
  async start(member: Member, importFile?: string): Promise<void> {
    const { network, launcher, run, logDirectory, isStateOnDisk, workload, environmentOf } = this.#options;
    const { slot, nodeId } = member;
    const where = network.slot(slot);
    const directory = this.directoryOf(member);
    await mkdir(directory, { recursive: true });
    member.stopped = null;
    member.isStopExpected = false;
    const child = launcher.launch({
      module: 'cluster/node-process.ts',
      node: this.#options.executables[slot],
      namespace: where.namespace,
      environment: environmentOf(slot),
      logFile: join(logDirectory, `node-${nodeId}.log`),
    });
    const setup: NodeSetup = {
      ...where,
      nodeId,
      directory,
      isStateOnDisk,
      workload,
      config: { ...NODE_CONFIG, leaseReads: this.#options.nextLeaseReads() },
      run,
      peers: this.members.map((other) => this.addressOf(other)),
      backupLocation: this.#options.backupLocation,
      importFile,
    };
    // Safe: the only event is that the node has stopped with an error. Its process keeps running.
    const handle = new RpcClient<NodeCommands>(child, (event) => this.#onStopped(member, event as NodeStopped));
    const { peerPort, clientPort } = await handle.call('start', setup, START_MS).catch((error: unknown) => {
      child.kill('SIGKILL');
      throw error;
    });
    child.once('exit', (code, signal) => this.#onExit(member, code, signal));
    if (!handle.isRunning) {
      this.#onExit(member, child.exitCode, child.signalCode);
    }
    member.handle = handle;
    member.isPaused = false;
    await network.setPeerPort(slot, peerPort);
    this.#options.onMoved(member, clientPort);
  }

  async kill(member: Member): Promise<void> {
    const { handle } = member;
    member.isStopExpected = true;
    await handle?.kill();
    member.handle = null;
    member.isPaused = false;
  }

  /** @throws Error if the graceful shutdown fails; the process is killed in any case */
  async stop(member: Member): Promise<void> {
    const { handle } = member;
    member.isStopExpected = true;
    try {
      await handle?.call('stop', null, STOP_MS);
    } finally {
      await handle?.kill();
      member.handle = null;
    }
  }

  pause(member: Member): void {
    member.isPaused = true;
    member.handle?.child.kill('SIGSTOP');
  }

  resume(member: Member): void {
    member.handle?.child.kill('SIGCONT');
    member.isPaused = false;
  }

  async call<Name extends keyof NodeCommands>(
    member: Member,
    command: Name,
    params: NodeCommands[Name]['params'],
    timeoutMs: number = COMMAND_TIMEOUT_MS,
  ): Promise<NodeCommands[Name]['result']> {
    if (member.handle === null) {
      throw new Error(`node ${member.nodeId} is down`);
    }
    return await member.handle.call(command, params, timeoutMs);
  }

  /** Returns the status of each node that responds in time. */
  async statuses(): Promise<readonly MemberStatus[]> {
    const answers = await Promise.allSettled(
      this.members
        .filter(({ isUp }) => isUp)
        .map(async (member) => ({ ...(await this.call(member, 'status', null, STATUS_MS)), member })),
    );
    return answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []));
  }

  /** Returns the node that claims leadership in the highest term, or `null` if none does. */
  async leader(): Promise<MemberStatus | null> {
    const leading = (await this.statuses()).filter(({ role }) => role === 'leader');
    return leading.toSorted((a, b) => b.term - a.term)[0] ?? null;
  }

  /** @throws Error if no leader is elected in time */
  async waitForLeader(timeoutMs: number): Promise<MemberStatus> {
    const deadlineMs = performance.now() + timeoutMs;
    while (performance.now() < deadlineMs) {
      const leader = await this.leader();
      if (leader !== null) {
        return leader;
      }
      await delay(POLL_MS);
    }
    throw new Error(`no leader was elected within ${timeoutMs} ms`);
  }

  #onStopped(member: Member, { message }: NodeStopped): void {
    member.stopped = message;
    if (!member.isStopExpected) {
      this.#options.onUnexpectedStop(member, member.stopped);
    }
  }

  #onExit(member: Member, code: number | null, signal: string | null): void {
    if (member.isStopExpected) {
      return;
    }
    member.stopped = `the process exited with ${signal ?? `code ${String(code)}`}`;
    this.#options.onUnexpectedStop(member, member.stopped);
  }
}

/** The harness's handle to a node process. */
import type { ChildProcess } from 'node:child_process';
import { RpcClient } from '../../shared/rpc.ts';
import type { Launcher, LaunchOptions } from '../support/launch.ts';
import type { NodeCommands, NodeSetup, NodeStopped } from './node-commands.ts';

/** Includes opening and verifying the storage on a busy machine. */
const START_MS = 30_000;
const STOP_MS = 10_000;
const COMMAND_TIMEOUT_MS = 12_000;

export interface NodeHandleOptions {
  readonly launcher: Launcher;
  readonly launch: Omit<LaunchOptions, 'module'>;
  readonly setup: NodeSetup;
  /** Called when the node stops with an error. Its process keeps running. */
  readonly onStopped: (notification: NodeStopped) => void;
  /** Called when the process exits for any reason. */
  readonly onExit: (code: number | null, signal: string | null) => void;
}

export class NodeHandle {
  readonly nodeId: number;
  readonly peerAddress: string;
  readonly clientPort: number;
  readonly peerPort: number;
  readonly #child: ChildProcess;
  readonly #rpc: RpcClient<NodeCommands>;

  /** @throws RpcError if the node fails to start; its process is then killed */
  static async start({ launcher, launch, setup, onStopped, onExit }: NodeHandleOptions): Promise<NodeHandle> {
    const child = launcher.launch({ ...launch, module: 'cluster/node-process.ts' });
    const rpc = new RpcClient<NodeCommands>(child, (notification) => onStopped(notification as NodeStopped));
    try {
      const ports = await rpc.call('start', setup, START_MS);
      child.once('exit', onExit);
      if (child.exitCode !== null || child.signalCode !== null) {
        onExit(child.exitCode, child.signalCode);
      }
      return new NodeHandle(child, rpc, { ...setup, ...ports });
    } catch (error) {
      child.kill('SIGKILL');
      throw error;
    }
  }

  private constructor(
    child: ChildProcess,
    rpc: RpcClient<NodeCommands>,
    { nodeId, peerAddress, peerPort, clientPort }: NodeSetup,
  ) {
    this.#child = child;
    this.#rpc = rpc;
    this.nodeId = nodeId;
    this.peerAddress = peerAddress;
    this.peerPort = peerPort;
    this.clientPort = clientPort;
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  async call<Name extends keyof NodeCommands>(
    command: Name,
    params: NodeCommands[Name]['params'],
    timeoutMs: number = COMMAND_TIMEOUT_MS,
  ): Promise<NodeCommands[Name]['result']> {
    return await this.#rpc.call(command, params, timeoutMs);
  }

  /** Sends SIGKILL and waits for the exit. This also works on a paused process. */
  async kill(): Promise<void> {
    await this.#ended(() => this.#child.kill('SIGKILL'));
  }

  pause(): void {
    this.#child.kill('SIGSTOP');
  }

  resume(): void {
    this.#child.kill('SIGCONT');
  }

  /**
   * Shuts the node down gracefully, then kills the process.
   * @throws Error if the shutdown fails or times out
   */
  async stop(): Promise<void> {
    try {
      await this.call('stop', null, STOP_MS);
    } finally {
      await this.kill();
    }
  }

  async #ended(end: () => void): Promise<void> {
    if (!this.isRunning) {
      return;
    }
    await new Promise<void>((resolve) => {
      this.#child.once('exit', () => resolve());
      end();
    });
  }
}

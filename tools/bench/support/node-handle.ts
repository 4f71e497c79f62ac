/** The process of a node, seen from the process that measures. */
import { type ChildProcess, fork } from 'node:child_process';
import { RpcClient } from '../../shared/rpc.ts';
import type { NodeCommands, NodeSetup } from './node-commands.ts';

const NODE_PROCESS = new URL('../node-process.ts', import.meta.url);

/** Longer than any load takes: a node that hangs fails its scenario. */
const ANSWER_MS = 3_600_000;

interface StartedNode {
  readonly nodeId: number;
  readonly address: string;
  readonly startMs: number;
}

export class NodeHandle {
  readonly nodeId: number;
  readonly address: string;
  /** How long the node took to start, without its process. */
  readonly startMs: number;
  readonly #child: ChildProcess;
  readonly #rpc: RpcClient<NodeCommands>;

  /** Starts a process, and a node in it, which belongs to no cluster unless its data says so. */
  static async start(
    nodeId: number,
    setup: NodeSetup = {},
    child: ChildProcess = fork(NODE_PROCESS),
  ): Promise<NodeHandle> {
    const asker = new RpcClient<NodeCommands>(child);
    const started = await asker.call('start', { nodeId, ...setup }, ANSWER_MS);
    return new NodeHandle(child, asker, { nodeId, ...started });
  }

  private constructor(child: ChildProcess, asker: RpcClient<NodeCommands>, { nodeId, address, startMs }: StartedNode) {
    this.#child = child;
    this.#rpc = asker;
    this.nodeId = nodeId;
    this.address = address;
    this.startMs = startMs;
  }

  /** @throws Error when the command failed or the process ended */
  call<Name extends keyof NodeCommands>(
    command: Name,
    given: NodeCommands[Name]['params'],
  ): Promise<NodeCommands[Name]['result']> {
    return this.#rpc.call(command, given, ANSWER_MS);
  }

  /** Ends the process without a goodbye, as a crash does. */
  async kill(): Promise<void> {
    if (this.#child.exitCode === null && this.#child.signalCode === null) {
      await this.#end(() => this.#child.kill('SIGKILL'));
    }
  }

  async stop(): Promise<void> {
    await this.call('stop', null);
    await this.#end(() => this.#child.disconnect());
  }

  #end(request: () => void): Promise<void> {
    return new Promise((resolve) => {
      this.#child.once('exit', () => resolve());
      request();
    });
  }
}

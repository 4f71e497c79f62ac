/** The harness's handle to the client process. */

import { RpcClient } from '../../shared/rpc.ts';
import type { ClientCommands, ClientSetup, ClientTarget, OperationCounts } from '../client/protocol.ts';
import type { Launcher, LaunchOptions } from '../support/launch.ts';

const COMMAND_TIMEOUT_MS = 60_000;

/** Operations in flight time out within a few seconds. */
const STOP_MS = 20_000;
const READ_ALL_MS = 120_000;

export class ClientsHandle {
  readonly #rpc: RpcClient<ClientCommands>;

  constructor(launcher: Launcher, launch: Omit<LaunchOptions, 'module'>) {
    this.#rpc = new RpcClient(launcher.launch({ ...launch, module: 'client/client-process.ts' }));
  }

  /** Resolves with the `monotonicMs` value that is time 0 in the history. */
  async start(setup: ClientSetup): Promise<number> {
    return (await this.#rpc.call('start', setup, COMMAND_TIMEOUT_MS)).originMs;
  }

  async setTarget(target: ClientTarget): Promise<void> {
    await this.#rpc.call('target', target, COMMAND_TIMEOUT_MS);
  }

  async counts(): Promise<OperationCounts> {
    return await this.#rpc.call('counts', null, COMMAND_TIMEOUT_MS);
  }

  async stop(): Promise<OperationCounts> {
    return await this.#rpc.call('stop', null, STOP_MS);
  }

  /** Reads every key through the node in this slot. Resolves with `null`, or with the reason for a failure. */
  async readAll(slot: number): Promise<string | null> {
    return await this.#rpc.call('read-all', { slot }, READ_ALL_MS);
  }
}

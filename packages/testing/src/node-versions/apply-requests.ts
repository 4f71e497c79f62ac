/** The child process of `compareNodeVersions`. It applies the requests and reports the results and the final state. */

import { FailedRequest, msgpackCodec } from 'zlayer-consensus';
import { logId, normalEntry } from 'zlayer-consensus/core';
import { MemStateMachine, type MemStateMachineOptions } from 'zlayer-consensus/storage/memory';
import { StateDriver } from '../conformance/state-machine/state-driver.ts';

/** Values are encoded in base64, because different Node.js versions can only exchange JSON messages. */
export interface ApplyTask {
  readonly module: string;
  readonly requests: readonly string[];
}

export type ApplyOutcome =
  | {
      readonly version: string;
      /** `null` for a request for which `apply` threw. */
      readonly results: readonly (string | null)[];
      readonly state: string;
    }
  | { readonly error: string };

/** The timestamp of the first entry. Later entries are one second apart. */
const START_MS = 1_700_000_000_000;

async function applyAll({ module, requests }: ApplyTask): Promise<ApplyOutcome> {
  const codec = msgpackCodec();
  const base64 = (value: unknown): string => Buffer.from(codec.encodeResponse(value)).toString('base64');
  // Safe: the MemStateMachine constructor validates both exports.
  const { initialState, apply } = (await import(module)) as MemStateMachineOptions<unknown, unknown, unknown>;
  const machine = new MemStateMachine({ initialState, apply });
  const driver = new StateDriver(machine, codec);
  await driver.open();
  const results: (string | null)[] = [];
  for (const [position, request] of requests.entries()) {
    const entry = normalEntry(logId(1, position + 1), START_MS + 1000 * position, Buffer.from(request, 'base64'));
    const [result] = await driver.apply([entry]);
    results.push(result instanceof FailedRequest ? null : base64(result));
  }
  return { version: process.version, results, state: base64(machine.state) };
}

process.once('message', async (task: ApplyTask) => {
  const outcome = await applyAll(task).catch((error: unknown): ApplyOutcome => ({ error: String(error) }));
  process.send?.(outcome, () => process.disconnect());
});

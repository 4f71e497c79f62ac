import assert from 'node:assert/strict';
import { until } from './until.ts';

const SUCCESSES_MIN = 20;

/**
 * Starts `call` every `intervalMs` of real time, without waiting for earlier calls, until the burst has ended and 20
 * consecutive calls have succeeded. A part of the burst must fail with `code`, which shows that it has reached the limit.
 */
export async function assertRecovers(
  burst: readonly Promise<unknown>[],
  code: string,
  call: () => Promise<unknown>,
  intervalMs = 20,
): Promise<void> {
  const calls: Promise<void>[] = [];
  let successCount = 0;
  const count = async (): Promise<void> => {
    const [{ status }] = await Promise.allSettled([call()]);
    successCount = status === 'fulfilled' ? successCount + 1 : 0;
  };
  const load = setInterval(() => calls.push(count()), intervalMs);
  try {
    const outcomes = await Promise.allSettled(burst);
    const codes = new Set(outcomes.map((outcome) => (outcome.status === 'rejected' ? outcome.reason.code : 'ok')));
    assert.ok(codes.has(code), `the burst has ended with ${[...codes]}`);
    successCount = 0;
    await until(() => successCount >= SUCCESSES_MIN, 'the recovery');
  } finally {
    clearInterval(load);
    await Promise.all(calls);
  }
}

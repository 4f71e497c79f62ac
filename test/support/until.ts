import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

const POLL_INTERVAL_MS = 5;
/** Far longer than the pauses of a busy machine, and shorter than the timeout of a test. */
const LIMIT_MS = 120_000;

/** Polls in real time until `condition` holds. Fails after two minutes, with `what` or the source of the condition. */
export async function until(condition: () => boolean | Promise<boolean>, what: string = `${condition}`): Promise<void> {
  const endMs = performance.now() + LIMIT_MS;
  while (!(await condition())) {
    assert.ok(performance.now() < endMs, `waited ${LIMIT_MS} ms for ${what}`);
    await sleep(POLL_INTERVAL_MS);
  }
}

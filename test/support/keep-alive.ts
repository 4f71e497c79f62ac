import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, get } from 'node:http';
import { setTimeout as delay } from 'node:timers/promises';

/** The connection is idle for most of the time, which is when a server that does not drain it would close it. */
const REQUEST_INTERVAL_MS = 100;

/** Keeps using one connection while `stop` runs, and fails unless the server ends it with a response. */
export async function assertConnectionIsDrained(url: string, stop: () => unknown): Promise<void> {
  const agent = new Agent({ keepAlive: true });
  const isKeptAlive = async (): Promise<boolean> => {
    const [response] = await once(get(url, { agent }), 'response');
    await once(response.resume(), 'end');
    return response.headers.connection !== 'close';
  };
  assert.ok(await isKeptAlive());
  const stopped = stop();
  do {
    await delay(REQUEST_INTERVAL_MS);
  } while (await isKeptAlive());
  await stopped;
}

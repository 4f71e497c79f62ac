/** An attacker that has the auth token. It sends mutated messages to the given addresses until it is killed. */

import process from 'node:process';
import { setTimeout as delay } from 'node:timers/promises';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { recordCluster } from '../../fuzz/recording/record-cluster.ts';
import { attack, requestHandshake } from '../../fuzz/targets/attack.ts';
import { hostileFrames } from '../../fuzz/targets/hostile-frames.ts';
import { tokenOf } from '../cleanup/run-id.ts';

/** The number of frames per stream. The largest value is a flood. */
const COUNTS = [1, 10, 10, 2000];

/** The pause after a failed attempt, for example if the node is down. */
const RETRY_MS = 100;

const [seed = '', run = '', ...addresses] = process.argv.slice(2);
const random = new SeededRandom(seed);
const recording = await recordCluster(1);
process.once('disconnect', () => process.exit());
process.send?.('ready');

// The harness kills this process.
for (;;) {
  const target = { addr: random.pick(addresses), authToken: tokenOf(run) };
  const bytes = hostileFrames(recording, random, random.pick(COUNTS));
  try {
    const outcome = await attack({ target, handshake: await requestHandshake(target) }, bytes, random);
    console.log(`${target.addr}: ${bytes.byteLength} bytes ${outcome}`);
  } catch (error) {
    console.log(String(error));
    await delay(RETRY_MS);
  }
}

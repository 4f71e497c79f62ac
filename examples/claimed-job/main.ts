/** One of three nodes sends a report every minute. Run `node examples/claimed-job/main.ts ID` with 1, 2 and 3. */
import { setInterval, setTimeout } from 'node:timers/promises';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { applyClaim, type Claims, runOnce } from './claims.ts';

const id = Number(process.argv[2]);
const { PEERS = '127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003', DATA = 'data' } = process.env;
const peers = PEERS.split(',');
const node = await startNode({
  id,
  address: peers[id - 1] ?? '',
  peers,
  directory: `${DATA}/jobs-${id}`,
  initialState: (): Claims => new Map(),
  apply: applyClaim,
});
stopOnSignals(node);

for await (const _ of setInterval(1000)) {
  const job = `report of ${new Date().toISOString().slice(0, 16)}`;
  try {
    // A local read avoids proposing most of the claims that would lose.
    const isClaimed = await node.read((claims) => claims.has(job), { consistency: 'stale' });
    if (!isClaimed) await runOnce(node, job, () => send(job));
  } catch (error) {
    console.error(`${job}: ${error}`);
  }
}

async function send(report: string): Promise<void> {
  console.log(`${report}: sending it ...`);
  await setTimeout(5000);
  console.log(`${report}: sent`);
}

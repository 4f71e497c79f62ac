/** Fills a node in the way that its argument names, and sends what has happened. */
import { isMainThread, parentPort, Worker } from 'node:worker_threads';
import { startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { heapLimitBytes } from '../../src/base/system/heap-limit.ts';
import { collectGarbage, oldObjectBytes } from '../../src/base/system/heap-watch.ts';
import { SILENT_LOGGER } from '../../src/base/telemetry/logging.ts';

const [way, directory = null] = process.argv.slice(2);

async function fill(): Promise<object> {
  const { command, define } = appBuilder(() => new Map<number, string>());
  const commands = {
    add: command({
      run: (texts, [id, text, length]: [number, string, number]) => void texts.set(id, text.slice(0, length)),
    }),
    clear: command({ run: (texts) => texts.clear() }),
  };
  const [address = ''] = await freeAddresses(1);
  const limit = way === 'raised' ? { maxStateBytes: heapLimitBytes() / 2 } : {};
  const options = { id: 1, address, peers: [address], directory, logger: SILENT_LOGGER, ...limit };
  await using node = await startNode({ ...options, app: define({ commands }) });
  const cache: number[][] = [];
  const cacheShare = { cache: 0.7, raised: 0.77 }[String(way)] ?? 0;
  collectGarbage();
  for (let bytes = oldObjectBytes(); bytes < cacheShare * heapLimitBytes(); bytes += 800_000) {
    cache.push(new Array(100_000).fill(0));
  }
  // A single character keeps nothing else alive, whereas a preview keeps its whole message.
  const [textLength, length] = { previews: [50_000, 80], worker: [50_000, 50_000] }[String(way)] ?? [20_000, 1];
  let count = 0;
  try {
    while (count < (cacheShare === 0 ? 3000 : 600)) {
      const add = () => node.commands.add([++count, String(count).padEnd(Number(textLength), 'x'), Number(length)]);
      await Promise.all(Array.from({ length: 10 }, add));
    }
    return { count, cached: cache.length };
  } catch (error) {
    const { code, message } = Object(error);
    await node.commands.clear();
    return { count, code, message, limitBytes: heapLimitBytes() };
  }
}

if (!isMainThread) {
  parentPort?.postMessage(await fill());
} else if (way === 'worker') {
  const options = { argv: process.argv.slice(2), resourceLimits: { maxOldGenerationSizeMb: 96 } };
  new Worker(import.meta.filename, options).on('message', (outcome) => process.send?.(outcome));
} else {
  process.send?.(await fill());
}

/** One node for restricted.slow.test.ts. It gets `{ id, method, argument }`, and sends `{ id, result }` or `{ id, error }`. */
import { closeSync, openSync } from 'node:fs';
import { devNull } from 'node:os';
import { stopOnSignals } from 'zlayer-consensus';
import { type Settings, STARTERS } from './products.ts';

const settings: Settings = JSON.parse(process.argv[2] ?? '');
const running = await STARTERS[settings.product](settings);
const { node, calls } = running;

const methods: Readonly<Record<string, (argument: never) => unknown>> = {
  write: async (id: number) => void (await running.write(id)),
  list: () => running.list(),
  backUp: async (path: string) => void (await running.backUp(path)),
  callNames: () => Object.keys(calls),
  call: async (name: string) => void (await calls[name]?.()),
  isReady: async () => (await node.health()).ready,
  nodeId: () => node.nodeId,
  transferLeadership: async (nodeId: number) => void (await node.transferLeadership(nodeId)),
  openFile: () => closeSync(openSync(devNull, 'r')),
};

process.on('message', async (request) => {
  const { id, method, argument } = Object(request);
  try {
    // Safe: the test passes the argument that each method takes.
    process.send?.({ id, result: await methods[method]?.(argument as never) });
  } catch (error) {
    const { code, retry, message } = Object(error);
    process.send?.({ id, error: { code, retry, message } });
  }
});
process.on('disconnect', () => process.exit(1));
stopOnSignals(() => running.stop());
console.log('started');

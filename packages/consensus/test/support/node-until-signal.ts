/** A test process that runs a node until it receives a signal. */
import { startNode, stopOnSignals } from '../../src/index.ts';

const [address = ''] = process.argv.slice(2);
const node = await startNode({
  id: 1,
  address,
  peers: [address],
  directory: null,
  initialState: () => [] as string[],
  apply: (lines, line: string) => lines.push(line),
});
stopOnSignals(node);
process.send?.('started');
for await (const { type } of node.events()) {
  if (type === 'stopped') {
    process.send?.(type);
  }
}

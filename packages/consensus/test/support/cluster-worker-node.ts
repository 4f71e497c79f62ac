/** A `node:cluster` worker that starts a counter node with the options in `NODE_START`, and increments it once. */
import { startNode, stopOnSignals } from '../../src/index.ts';

const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const counter = { initialState: () => ({ count: 0 }), apply: (state: { count: number }) => ++state.count };

try {
  const options = JSON.parse(process.env['NODE_START'] ?? '');
  const node = await startNode({
    id: 1,
    peers: [options.address],
    logger,
    ...counter,
    ...options,
  });
  stopOnSignals(node);
  process.send?.(await node.propose(null));
} catch (error) {
  process.send?.(String(error));
}

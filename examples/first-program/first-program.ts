import { startNode, stopOnSignals } from 'zlayer-consensus';

const id = Number(process.argv[2]);
const node = await startNode({
  id,
  address: `127.0.0.1:900${id}`,
  peers: ['127.0.0.1:9001', '127.0.0.1:9002', '127.0.0.1:9003'],
  directory: `data/node-${id}`,
  initialState: () => new Map<string, number>(),
  apply: (visits, page: string) => visits.set(page, (visits.get(page) ?? 0) + 1).get(page),
});
stopOnSignals(node);
console.log('visits of /home:', await node.propose('/home'));
console.log('read on node', id, await node.read((visits) => visits.get('/home')));

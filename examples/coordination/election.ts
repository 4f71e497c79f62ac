import { id, keys } from './node.ts';

const election = keys.election('primary');
election.campaign({ value: `node ${id}` }).then(({ signal }) => {
  console.log('elected');
  signal.addEventListener('abort', () => process.exit(1));
});
for await (const leader of election.watch()) {
  console.log(leader === null ? 'no leader' : `leader: ${leader.value}`);
}

// `npm start`: runs three nodes on this machine.
import { spawn } from 'node:child_process';

const nodes = ['1', '2', '3'].map((id) =>
  spawn(process.execPath, ['server.ts', id], { stdio: 'inherit' }).on('exit', (code) => {
    if (code) process.exitCode = code;
  }),
);
// The terminal sends Ctrl-C to the nodes too, and a second signal would cut their shutdown short.
process.on('SIGINT', () => console.log('waiting for the nodes to stop'));
process.on('SIGTERM', () => {
  for (const node of nodes) node.kill();
});

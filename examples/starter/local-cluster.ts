// `npm start`: runs three nodes on this machine. While node 1 runs, node-1.pid has its process ID.
import { spawn } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';

const nodes = ['1', '2', '3'].map((id) => {
  const node = spawn(process.execPath, ['server.ts', id], { stdio: 'inherit' });
  writeFileSync(`node-${id}.pid`, `${node.pid}\n`);
  return node.on('exit', (code) => {
    rmSync(`node-${id}.pid`, { force: true });
    if (code) process.exitCode = code;
  });
});
// The terminal sends Ctrl-C to the nodes too, and a second signal would cut their shutdown short.
process.on('SIGINT', () => console.log('waiting for the nodes to stop'));
process.on('SIGTERM', () => {
  for (const node of nodes) node.kill();
});

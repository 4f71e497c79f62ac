// `npm start`: runs five hosts on this machine.
import { spawn } from 'node:child_process';

const hosts = ['1', '2', '3', '4', '5'].map((id) =>
  spawn(process.execPath, ['server.ts', id], { stdio: 'inherit' }).on('exit', (code) => {
    if (code) process.exitCode = code;
  }),
);
// The terminal sends Ctrl-C to the hosts too, and a second signal would cut their shutdown short.
process.on('SIGINT', () => console.log('waiting for the hosts to stop'));
process.on('SIGTERM', () => {
  for (const host of hosts) host.kill();
});

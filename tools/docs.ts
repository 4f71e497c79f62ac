/** `npm run docs`: installs the packages of the site, and serves or builds it. */
import { spawnSync } from 'node:child_process';
import { Argument } from 'commander';
import { createCommand, EXIT_CODES, integer, runCommand } from './shared/command.ts';

await runCommand(async (argv) => {
  const command = createCommand('docs', 'Serves the documentation site, or builds it into site/dist.')
    .addArgument(new Argument('[action]', 'preview serves the built site').choices(['dev', 'build', 'preview']))
    .option('--port <port>', 'the port to serve on', integer({ min: 0, max: 65_535 }))
    .option('--host <address>', 'the address to serve on; default: loopback')
    .parse(argv, { from: 'user' });
  const flags = Object.entries(command.opts()).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const npm = (...args: readonly string[]): number =>
    spawnSync(process.execPath, [process.env['npm_execpath'] ?? 'npm', '--prefix', 'site', ...args], {
      stdio: 'inherit',
    }).status ?? EXIT_CODES.interrupted;
  return npm('install', '--no-save') || npm('run', 'start', '--', ...command.args, ...flags);
});

/** `npm run pack`: writes the tarballs of all packages, or of some. */
import { resolve } from 'node:path';
import { createCommand, EXIT_CODES, runCommand } from '../shared/command.ts';
import { packWorkspaces, RELEASE_FOLDER } from './tarballs.ts';
import { publishedWorkspaces, withRequiredPackages } from './workspaces.ts';

await runCommand(async (argv) => {
  const command = createCommand('pack', 'Builds the packages, and packs them with licence and changelog.')
    .argument('[package...]', 'pack only these, and the packages that they need')
    .option('--to <folder>', 'the destination', RELEASE_FOLDER)
    .parse(argv, { from: 'user' });
  const destination = resolve(process.env['INIT_CWD'] ?? '', command.opts<{ to: string }>().to);
  packWorkspaces(command.args.length > 0 ? withRequiredPackages(command.args) : publishedWorkspaces(), destination);
  console.log(`the tarballs are in ${destination}`);
  return EXIT_CODES.ok;
});

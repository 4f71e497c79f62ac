/**
 * Makes `npm install git+URL` install the library. npm clones the repository into its cache, runs the script `prepare`
 * there, and packs the root. In such a clone, this script overwrites the root with the contents of the library's tarball,
 * including its manifest. In any other clone it does nothing.
 *
 * The root's own manifest only has the library's name, under which npm records the dependency. It must not have
 * `exports`: Node.js and TypeScript would resolve the repository's imports of that name through them.
 */
import { cpSync, existsSync, readdirSync, realpathSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';
import { withAssembled } from './tarballs.ts';
import { LIBRARY, ROOT, readManifest, withRequiredPackages } from './workspaces.ts';

function isTemporaryClone(): boolean {
  const cache = process.env['npm_config_cache'];
  const temporary = cache === undefined ? null : join(cache, '_cacache', 'tmp');
  return temporary !== null && existsSync(temporary) && ROOT.startsWith(realpathSync(temporary) + sep);
}

if (isTemporaryClone()) {
  withAssembled(withRequiredPackages([LIBRARY]), (stage) => {
    const library = join(stage, LIBRARY);
    const manifest = { ...readManifest(library), files: readdirSync(library) };
    cpSync(library, ROOT, { recursive: true });
    writeFileSync(join(ROOT, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  });
}

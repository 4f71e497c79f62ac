/**
 * Makes the error for a missing peer name its tarball, so that nobody installs that name from a registry. Node.js resolves
 * all imports before it runs any code, so a package cannot check for its peers. But the error names the importing file:
 *
 *   Cannot find package 'zlayer-groups' imported from .../dist/install-the-tarball-zlayer-groups-1.2.3.tgz/index.js
 */
import { globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative, sep } from 'node:path';
import { type Manifest, tarballName } from './workspaces.ts';

/** A static import or re-export from a package of ours, as the compiler and the bundler write it. */
const PEER_IMPORT = /^(import |(?:import|export) [^'"\n]* from )['"](zlayer-[a-z-]+)(\/[a-z/-]+)?['"];$/gm;

/** Leads each import of a peer in an assembled package through a module that only re-exports it. */
export function nameTarballsOfPeers(folder: string, manifest: Manifest): void {
  for (const file of globSync('dist/**/*.js', { cwd: folder }).map((path) => join(folder, path))) {
    const code = readFileSync(file, 'utf8').replaceAll(PEER_IMPORT, (statement, head, name, entry = '') => {
      if (manifest.peerDependencies?.[name] === undefined) {
        return statement;
      }
      const advice = `install-the-tarball-${tarballName({ ...manifest, name })}`;
      const relay = join(folder, 'dist', advice, `${entry || 'index'}.js`);
      mkdirSync(dirname(relay), { recursive: true });
      writeFileSync(relay, `export * from '${name}${entry}';\n`);
      return `${head}'./${relative(dirname(file), relay).replaceAll(sep, '/')}';`;
    });
    writeFileSync(file, code);
  }
}

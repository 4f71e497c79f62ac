import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../test/support/temporary-directory.ts';
import { nameTarballsOfPeers } from './peer-imports.ts';
import { withRequiredPackages } from './workspaces.ts';

test('the error for a missing peer names its tarball, and the package works once that is installed', (t) => {
  const folder = temporaryDirectory(t);
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
  };
  const run = () => spawnSync(process.execPath, ['dist/cli/main.js'], { cwd: folder, encoding: 'utf8' });
  write('package.json', '{ "type": "module" }');
  write('dist/cli/main.js', "import 'zlayer-a';\nimport { b } from 'zlayer-a/b/c';\nconsole.log(b);\n");
  nameTarballsOfPeers(folder, { name: 'zlayer-z', version: '1.2.3', peerDependencies: { 'zlayer-a': '1.2.3' } });
  assert.match(
    run().stderr,
    /Cannot find package 'zlayer-a' imported from .*install-the-tarball-zlayer-a-1\.2\.3\.tgz/,
  );
  write('node_modules/zlayer-a/package.json', '{ "exports": { ".": "./b.mjs", "./b/c": "./b.mjs" } }');
  write('node_modules/zlayer-a/b.mjs', "export const b = 'found';");
  assert.equal(run().stdout, 'found\n');
});

test('a package is packed with the peers that it needs, and no others', () => {
  const namesFor = (name: string): string[] => withRequiredPackages([name]).map(({ manifest }) => manifest.name);
  assert.deepEqual(namesFor('zlayer-sqlite'), ['zlayer-consensus', 'zlayer-sqlite']);
  assert.deepEqual(namesFor('zlayer-consensus-cli'), ['zlayer-consensus-cli', 'zlayer-consensus']);
  assert.deepEqual(namesFor('zlayer-etcd'), [
    'zlayer-consensus',
    'zlayer-coordination',
    'zlayer-etcd',
    'zlayer-consensus-lmdb',
  ]);
});

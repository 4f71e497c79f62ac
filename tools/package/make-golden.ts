/**
 * Writes a fixture of every store in the current on-disk format, which later releases must be able to read. After a
 * format change, run `npx node --conditions=zlayer-source tools/package/make-golden.ts v2` and `npm run fix`, and commit
 * `packages/consensus/test/golden/v2`. Existing fixtures are never overwritten; only missing stores are added.
 */

import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { program } from 'commander';
import { CHECKSUMMED_FORMATS } from '../../packages/consensus/src/codec/checksummed-bytes.ts';
import { dataPath, expectedPath, GOLDEN_STORES } from '../../packages/consensus/test/golden/golden-stores.ts';

/** Files that only a running process needs, and recreates on demand. */
const TRANSIENT = ['lock.mdb', 'spare'];

const [version = ''] = program
  .description('Writes golden fixtures in the current on-disk format.')
  .argument('<version>', 'the name of the fixture directory: v1, v2, ...')
  .parse().args;
if (!/^v\d+$/.test(version)) {
  program.error(`error: invalid version '${version}'; expected v1, v2, ...`);
}
const root = new URL(`../../packages/consensus/test/golden/${version}`, import.meta.url).pathname;
const missing = GOLDEN_STORES.filter((store) => !existsSync(dataPath(root, store)));
if (missing.length === 0) {
  throw new Error(`${root} already exists; the fixtures of a release must not change`);
}

mkdirSync(root, { recursive: true });
writeJson(join(root, 'formats.json'), CHECKSUMMED_FORMATS);
for (const store of missing) {
  const directory = dataPath(root, store);
  await store.make(directory);
  writeJson(expectedPath(root, store), await store.read(directory));
  rmSync(directory, { recursive: true });
  // Reading can modify the files, so the fixture is written again.
  await store.make(directory);
  for (const path of readdirSync(directory, { recursive: true, encoding: 'utf8' })) {
    if (TRANSIENT.some((name) => path === name || path.endsWith(`/${name}`))) {
      rmSync(join(directory, path));
    }
  }
}

function writeJson(path: string, value: unknown): void {
  writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);
}

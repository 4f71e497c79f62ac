import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, test } from 'node:test';
import { CHECKSUMMED_FORMATS } from '../../packages/consensus/src/codec/checksummed-bytes.ts';
import { dataPath, expectedPath, GOLDEN_STORES } from './golden-stores.ts';
import { copyOf, NEWEST_RELEASE, newDirectory, RELEASES } from './releases.ts';

const BYTES_MAX = 400_000;
/** The first release of a cluster version has a further archive. */
const VERSION_BYTES_MAX = 200_000;

function readJson(path: string): unknown {
  return JSON.parse(readFileSync(path, 'utf8'));
}

/** Reads the files whose bytes the library controls. LMDB's own files may differ between machines. */
function storedBytes(directory: string): ReadonlyMap<string, string> {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const own = names.filter((name) => /(\.(snapshot|log)|high-water)$/.test(name));
  return new Map(own.map((name) => [name, readFileSync(join(directory, name)).toString('base64')]));
}

for (const release of RELEASES) {
  describe(`the stores of release ${basename(release)}`, () => {
    for (const store of GOLDEN_STORES.filter((each) => existsSync(dataPath(release, each)))) {
      test(`${store.name} reads back as it was written`, async (t) => {
        assert.deepEqual(await store.read(copyOf(t, dataPath(release, store))), readJson(expectedPath(release, store)));
      });
    }

    test('has a reader for every directory', () => {
      const kinds = readdirSync(release, { withFileTypes: true }).filter((entry) => entry.isDirectory());
      const names = GOLDEN_STORES.map(({ name }) => name);
      for (const { name } of kinds) {
        assert.ok(names.includes(name), `nothing reads ${name}`);
      }
    });
  });
}

/** The formats that were added since the newest release. Empty it when you record the next one. */
const UNRELEASED_FORMATS = {};

test('the newest golden directory has the current formats (if not, add one with test/golden/record.ts)', () => {
  const recorded = Object(readJson(join(NEWEST_RELEASE, 'formats.json')));
  assert.deepEqual({ ...UNRELEASED_FORMATS, ...recorded }, CHECKSUMMED_FORMATS);
  for (const store of GOLDEN_STORES) {
    assert.ok(existsSync(dataPath(NEWEST_RELEASE, store)), `${store.name} is missing`);
  }
});

describe('data written by this release', () => {
  for (const store of GOLDEN_STORES) {
    test(`${store.name} matches the newest golden directory (if not, its format has changed)`, async (t) => {
      const directory = newDirectory(t);
      await store.make(directory);
      const golden = copyOf(t, dataPath(NEWEST_RELEASE, store));
      assert.deepEqual(storedBytes(directory), storedBytes(golden));
      assert.deepEqual(await store.read(directory), readJson(expectedPath(NEWEST_RELEASE, store)));
    });
  }
});

test('the golden data of each version is small', () => {
  for (const release of RELEASES) {
    const files = readdirSync(release, { recursive: true, withFileTypes: true });
    const data = files.filter((file) => file.isFile() && !file.name.endsWith('.json'));
    const sizes = data.map(({ parentPath, name }) => statSync(join(parentPath, name)).size);
    const total = sizes.reduce((sum, size) => sum + size, 0);
    const hasVersion = data.some(({ name }) => name.startsWith('version-'));
    assert.ok(
      total > 0 && total <= BYTES_MAX + (hasVersion ? VERSION_BYTES_MAX : 0),
      `${release} takes ${total} bytes`,
    );
  }
});

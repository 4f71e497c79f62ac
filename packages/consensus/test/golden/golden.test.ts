import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { CHECKSUMMED_FORMATS } from '../../src/codec/checksummed-bytes.ts';
import { dataPath, expectedPath, GOLDEN_STORES } from './golden-stores.ts';

const PLACE = new URL('.', import.meta.url).pathname;
const VERSIONS = readdirSync(PLACE)
  .filter((name) => /^v\d+$/.test(name))
  .sort((a, b) => Number(a.slice(1)) - Number(b.slice(1)));
const BYTES_MAX = 120_000;

function readJson(path: string): unknown {
  return JSON.parse(readFileSync(path, 'utf8'));
}

/** Reads the files whose bytes the library controls. LMDB's own files may differ between machines. */
function storedBytes(directory: string): ReadonlyMap<string, string> {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const own = names.filter((name) => /(\.(snapshot|log)|high-water)$/.test(name));
  return new Map(own.map((name) => [name, readFileSync(join(directory, name)).toString('base64')]));
}

/** Works on a copy, because reading may modify the files. */
function copyOf(t: TestContext, path: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-golden-'));
  t.after(() => rmSync(directory, { recursive: true }));
  cpSync(path, directory, { recursive: true });
  return directory;
}

for (const version of VERSIONS) {
  describe(`stored data of format ${version}`, () => {
    const place = join(PLACE, version);
    for (const store of GOLDEN_STORES.filter((each) => existsSync(dataPath(place, each)))) {
      test(`${store.name} reads back as it was written`, async (t) => {
        assert.deepEqual(await store.read(copyOf(t, dataPath(place, store))), readJson(expectedPath(place, store)));
      });
    }

    test('has a reader for every directory', () => {
      const kinds = readdirSync(place, { withFileTypes: true }).filter((entry) => entry.isDirectory());
      const names = GOLDEN_STORES.map(({ name }) => name);
      assert.ok(kinds.length > 0);
      for (const { name } of kinds) {
        assert.ok(names.includes(name), `nothing reads ${name}`);
      }
    });
  });
}

test('the newest golden directory has the current formats (if not, add one with tools/package/make-golden.ts)', () => {
  assert.deepEqual(readJson(join(PLACE, VERSIONS.at(-1) ?? '', 'formats.json')), CHECKSUMMED_FORMATS);
  for (const store of GOLDEN_STORES) {
    assert.ok(existsSync(dataPath(join(PLACE, VERSIONS.at(-1) ?? ''), store)), `${store.name} is missing`);
  }
});

describe('data written by this release', () => {
  const newest = join(PLACE, VERSIONS.at(-1) ?? '');

  for (const store of GOLDEN_STORES) {
    test(`${store.name} matches the newest golden directory (if not, its format has changed)`, async (t) => {
      const directory = mkdtempSync(join(tmpdir(), 'zlayer-golden-'));
      t.after(() => rmSync(directory, { recursive: true }));
      await store.make(directory);
      const golden = copyOf(t, dataPath(newest, store));
      assert.deepEqual(storedBytes(directory), storedBytes(golden));
      assert.deepEqual(await store.read(directory), readJson(expectedPath(newest, store)));
    });
  }
});

test('the golden data of each version is small', () => {
  for (const version of VERSIONS) {
    const files = readdirSync(join(PLACE, version), { recursive: true, withFileTypes: true });
    const data = files.filter((file) => file.isFile() && !file.name.endsWith('.json'));
    const sizes = data.map(({ parentPath, name }) => statSync(join(parentPath, name)).size);
    const total = sizes.reduce((sum, size) => sum + size, 0);
    assert.ok(total > 0 && total <= BYTES_MAX, `${version} takes ${total} bytes`);
  }
});

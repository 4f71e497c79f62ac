import assert from 'node:assert/strict';
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { publishedManifest } from './tarballs.ts';
import { setVersion } from './version.ts';
import { publishedWorkspaces, ROOT, readManifest, withRequiredPackages } from './workspaces.ts';

const FILES = globSync(
  [
    '{,packages/*/}{package.json,README.md}',
    'package-lock.json',
    'packages/consensus/src/codec/rpc/node-report.ts',
    'deploy/chart/Chart.yaml',
  ],
  { cwd: ROOT },
);

function copyOfRepository(t: TestContext, changelog: string): { root: string; read: (path: string) => string } {
  const root = mkdtempSync(join(tmpdir(), 'zlayer-version-'));
  t.after(() => rmSync(root, { recursive: true }));
  for (const path of FILES) {
    cpSync(join(ROOT, path), join(root, path));
  }
  writeFileSync(join(root, 'CHANGELOG.md'), changelog);
  return { root, read: (path) => readFileSync(join(root, path), 'utf8') };
}

describe('setVersion', () => {
  test('changes every mention of the version, and nothing else', (t) => {
    const { root, read } = copyOfRepository(t, '## Unreleased\n');
    const old = readManifest(root).version;
    setVersion(root, '77.0.0-rc.1');
    assert.equal(read('CHANGELOG.md'), '## 77.0.0-rc.1\n');
    assert.equal(JSON.parse(read('package-lock.json')).packages['packages/cli'].version, '77.0.0-rc.1');
    for (const path of FILES) {
      assert.doesNotMatch(
        read(path),
        new RegExp(`(zlayer[\\w-]*(": "|-)|LIBRARY_VERSION = '|^version: )${old}`, 'm'),
        path,
      );
      assert.equal(read(path).replaceAll('77.0.0-rc.1', old), readFileSync(join(ROOT, path), 'utf8'), path);
    }
  });

  for (const [version, changelog, error] of [
    ['v2', '## Unreleased\n', /not a version/],
    ['77.0.0', '## 76.0.0\n', /add a section/],
    ['77.0.0', '## Unreleased\n\n## 77.0.0\n', /already has/],
  ] as const) {
    test(`fails with "${error.source}" and writes no file`, (t) => {
      const { root, read } = copyOfRepository(t, changelog);
      assert.throws(() => setVersion(root, version), error);
      assert.equal(read('CHANGELOG.md'), changelog);
      assert.equal(readManifest(root).version, readManifest(ROOT).version);
    });
  }
});

describe('the published packages', () => {
  test('have complete manifests that refer to no sources or scripts', () => {
    for (const { manifest } of publishedWorkspaces()) {
      assert.doesNotMatch(publishedManifest(manifest), /zlayer-source|\.\/src\/|"scripts"|devDependencies/);
    }
  });

  test('are rejected with a missing field or another version', () => {
    assert.throws(() => publishedManifest({ name: 'a', version: '1.0.0' }), /lacks description, license/);
    for (const { manifest } of publishedWorkspaces()) {
      assert.throws(() => publishedManifest({ ...manifest, version: '77.0.0' }), /but the repository has/);
    }
  });

  test('come with the peers that they require, but not with optional ones', () => {
    const namesFor = (name: string) => withRequiredPackages([name]).map(({ manifest }) => manifest.name);
    assert.deepEqual(namesFor('zlayer-consensus-cli'), ['zlayer-consensus-cli', 'zlayer-consensus']);
    assert.ok(namesFor('zlayer-etcd').includes('zlayer-consensus-lmdb'));
    assert.throws(() => namesFor('zlayer-consensus-dashboard'), /unknown package/);
  });
});

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import manifest from '../../package.json' with { type: 'json' };

interface Manifest {
  readonly name: string;
  readonly version: string;
  readonly private?: boolean;
  readonly engines?: { readonly node: string };
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly peerDependencies?: Readonly<Record<string, string>>;
  readonly peerDependenciesMeta?: Readonly<Record<string, { readonly optional?: boolean }>>;
  readonly exports?: Readonly<Record<string, string | Readonly<Record<string, string>>>>;
}

interface LockFile {
  readonly packages: Readonly<Record<string, { readonly optionalDependencies?: Readonly<Record<string, string>> }>>;
}

const root = new URL('../../', import.meta.url);
const packages = readdirSync(new URL('packages/', root)).map((folder) => {
  const url = new URL(`packages/${folder}/package.json`, root);
  return { folder, manifest: JSON.parse(readFileSync(url, 'utf8')) as Manifest };
});

describe('the packages', () => {
  for (const {
    folder,
    manifest: { name, version, dependencies, peerDependencies, exports },
  } of packages) {
    test(`${name} has the shared version, and depends on that version of the other packages`, () => {
      const versions = Object.entries({ ...dependencies, ...peerDependencies }).filter(([key]) =>
        key.startsWith('zlayer'),
      );
      assert.deepEqual(new Set([version, ...versions.map(([, wanted]) => wanted)]), new Set([manifest.version]));
    });

    // A package that is only bundled into another one has no exports.
    for (const [entry, target] of Object.entries(exports ?? {})) {
      if (typeof target === 'string') {
        continue;
      }
      test(`${name} maps the entry point ${entry} to a source file and its build output`, () => {
        const source = target['zlayer-source'] ?? '';
        assert.ok(existsSync(fileURLToPath(new URL(`packages/${folder}/${source}`, root))), `${source} is missing`);
        if (target['types'] === undefined) {
          return;
        }
        assert.equal(target['types'], source.replace('./src/', './dist/').replace(/\.ts$/, '.d.ts'));
        assert.equal(target['default'], source.replace('./src/', './dist/').replace(/\.ts$/, '.js'));
        assert.deepEqual(Object.keys(target), ['zlayer-source', 'types', 'default']);
      });
    }
  }
});

test('no published package makes a package manager fetch one of our names', () => {
  for (const { manifest: published } of packages.filter((each) => each.manifest.private !== true)) {
    const { name, dependencies = {}, peerDependencies = {}, peerDependenciesMeta } = published;
    const required = Object.keys(peerDependencies).filter((peer) => !peerDependenciesMeta?.[peer]?.optional);
    const fetched = [...Object.keys(dependencies), ...required].filter((key) => key.startsWith('zlayer'));
    assert.deepEqual(fetched, [], name);
  }
});

describe('package.json', () => {
  test('requires the same Node.js as every published package, also for development, and uses its type definitions', () => {
    const required = packages.flatMap(({ manifest: { engines } }) => engines?.node ?? []);
    assert.deepEqual(
      new Set([manifest.engines.node, manifest.devEngines.runtime.version, ...required]),
      new Set(['>=26.1']),
    );
    assert.match(manifest.devDependencies['@types/node'], /^26\.\d+\.\d+$/);
  });

  // With `exports`, the name would resolve to the root instead of the workspace. See `git-install.ts`.
  test('has the name of the library for installations from git, but no exports', () => {
    assert.deepEqual([manifest.name, 'exports' in manifest], ['zlayer-consensus', false]);
  });

  test('pins every development dependency to an exact version', () => {
    for (const [name, version] of Object.entries(manifest.devDependencies)) {
      assert.match(version, /^(npm:\w+@)?\d+\.\d+\.\d+$/, name);
    }
    assert.match(manifest.devDependencies.typescript, /^6\.0\./);
  });

  test('allows no package to run an install script', () => {
    const approved = Object.entries(manifest.allowScripts).filter(([, isAllowed]) => isAllowed);
    assert.deepEqual(approved, []);
  });
});

describe('package-lock.json', () => {
  const text = readFileSync(new URL('package-lock.json', root), 'utf8');

  test('names no registry host', () => {
    assert.doesNotMatch(text, /"resolved": "http/);
  });

  // `npm install` omits packages that the registry lacks, and `npm ci` then rejects the lock file.
  test('lists the optional packages of every platform', () => {
    const { packages } = JSON.parse(text) as LockFile;
    const paths = Object.keys(packages);
    for (const [path, { optionalDependencies = {} }] of Object.entries(packages)) {
      for (const name of Object.keys(optionalDependencies)) {
        const isListed = paths.some((listed) => listed.endsWith(`node_modules/${name}`));
        assert.ok(isListed, `${path} needs ${name}; use a version that is published for all platforms`);
      }
    }
  });
});

// With `declaration: true`, a user's function that returns a part of these values does not compile otherwise (TS2883).
test('the main entry point exports every type inside the results of health() and metrics()', () => {
  const report = readFileSync(new URL('packages/consensus/api/index.api.md', root), 'utf8');
  const declarations = report.replaceAll(/\/\/.*|'.*?'/g, '').split(/^(?=export )/m);
  const builtIn = ['Readonly', 'ReadonlyMap', 'Record'];
  // A Set's iterator also visits what is added meanwhile.
  const names = new Set(['NodeHealth', 'RaftMetrics']);
  for (const name of names) {
    const declaration = declarations.find((text) => new RegExp(`^export [a-z ]+ ${name}\\b`).test(text));
    assert.ok(declaration !== undefined, `${name} is not exported`);
    const used = /^export (abstract )?class/.test(declaration) ? [] : (declaration.match(/\b[A-Z][a-z]\w*/g) ?? []);
    for (const type of used.filter((each) => !builtIn.includes(each))) {
      names.add(type);
    }
  }
});

/** Changes the version that all packages share. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { UsageError } from '../shared/command.ts';
import { allWorkspaces, readManifest } from './workspaces.ts';

const SEMANTIC_VERSION = /^(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-[a-z]+(\.(0|[1-9]\d*))?)?$/;
const VERSION_CONSTANT_FILE = 'packages/consensus/src/codec/rpc/node-report.ts';
const CHART_FILE = 'deploy/chart/Chart.yaml';
const DEPENDENCY_FIELDS = ['dependencies', 'devDependencies', 'peerDependencies'];

/**
 * Sets the version in the manifests, the lock file, the library's constant, the chart and the tarball names of the
 * READMEs, and makes it the heading of the changelog's section "Unreleased". Invalid input writes no file.
 * @throws UsageError if `version` is malformed, or if the changelog has no section for it
 */
export function setVersion(root: string, version: string): void {
  if (!SEMANTIC_VERSION.test(version)) {
    throw new UsageError(`${version} is not a version such as 1.2.3 or 1.2.3-rc.1`);
  }
  const read = (path: string): string => readFileSync(join(root, path), 'utf8');
  const changed = new Map([['CHANGELOG.md', changelogFor(read('CHANGELOG.md'), version)]]);
  const workspaces = allWorkspaces(root);
  const names = workspaces.map(({ manifest }) => manifest.name);
  const oldEnding = `-${readManifest(root).version}.tgz`;
  const lock = JSON.parse(read('package-lock.json'));
  lock.version = version;
  for (const folder of ['', ...workspaces.map((workspace) => workspace.folder)]) {
    const manifest = readManifest(join(root, folder));
    updateEntry(manifest, names, version);
    updateEntry(lock.packages[folder], names, version);
    changed.set(join(folder, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
    const readme = join(folder, 'README.md');
    if (existsSync(join(root, readme))) {
      changed.set(readme, read(readme).replaceAll(oldEnding, `-${version}.tgz`));
    }
  }
  changed.set('package-lock.json', `${JSON.stringify(lock, null, 2)}\n`);
  changed.set(VERSION_CONSTANT_FILE, read(VERSION_CONSTANT_FILE).replace(/(?<=LIBRARY_VERSION = ')[^']+/, version));
  changed.set(CHART_FILE, read(CHART_FILE).replace(/(?<=^version: ).+/m, version));
  for (const [path, text] of changed) {
    writeFileSync(join(root, path), text);
  }
}

/** Updates a manifest or an entry of the lock file: its own version, and those of our packages that it depends on. */
function updateEntry(entry: object, ourNames: readonly string[], version: string): void {
  Object.assign(entry, { version });
  for (const field of DEPENDENCY_FIELDS) {
    const ranges: Record<string, string> = Reflect.get(entry, field) ?? {};
    for (const name of ourNames.filter((candidate) => candidate in ranges)) {
      ranges[name] = version;
    }
  }
}

function changelogFor(text: string, version: string): string {
  const newest = /^## (.+)$/m.exec(text)?.[1];
  if (newest !== 'Unreleased' && newest !== version) {
    throw new UsageError(`CHANGELOG.md begins with ${newest}; add a section "## Unreleased" that lists the changes`);
  }
  if (newest !== version && text.includes(`\n## ${version}\n`)) {
    throw new UsageError(`CHANGELOG.md already has the release ${version}; choose a new version`);
  }
  return text.replace(/^## .+$/m, `## ${version}`);
}

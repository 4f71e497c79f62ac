/**
 * Builds and packs packages. Each is assembled in a temporary folder, because a tarball differs from its source folder:
 * it has the licence and the changelog, its links lead to installed files, and its manifest does not refer to sources.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve, sep } from 'node:path';
import { copyWithoutLocalFiles } from './local-files.ts';
import { nameTarballsOfPeers } from './peer-imports.ts';
import { LIBRARY, type Manifest, ROOT, readManifest, type Workspace } from './workspaces.ts';

/** The default destination. Git ignores it. */
export const RELEASE_FOLDER: string = join(ROOT, 'release');

const REQUIRED_FIELDS = ['description', 'license', 'engines', 'files'] as const;
const SOURCE_ONLY_FIELDS = ['scripts', 'devDependencies', 'files'];
const SHARED_FILES = ['LICENSE', 'CHANGELOG.md'];
/** The library's package also holds these files of the repository root. */
const LIBRARY_FILES = ['README.md', 'CONTRIBUTING.md', 'SECURITY.md', 'deploy', 'docs', 'examples'];

/** Writes one tarball per package to `destination`. The packages must include the library. */
export function packWorkspaces(workspaces: readonly Workspace[], destination: string): void {
  withAssembled(workspaces, (stage) => {
    const folders = workspaces.map(({ manifest }) => join(stage, manifest.name));
    mkdirSync(destination, { recursive: true });
    npm(['pack', '--silent', ...folders, '--pack-destination', resolve(destination)], stage);
  });
}

/**
 * Builds the packages, which must include the library, and calls `use` with a temporary folder. It has the contents of
 * each tarball in a subfolder with the package's name.
 */
export function withAssembled(workspaces: readonly Workspace[], use: (stage: string) => void): void {
  const manifests = workspaces.map(({ manifest }) => publishedManifest(manifest));
  npm(['run', '--silent', 'build', ...workspaces.map(({ folder }) => `--workspace=${folder}`)], ROOT);
  const stage = mkdtempSync(join(tmpdir(), 'zlayer-pack-'));
  try {
    for (const [position, workspace] of workspaces.entries()) {
      const folder = join(stage, workspace.manifest.name);
      copyFiles(workspace, folder);
      nameTarballsOfPeers(folder, workspace.manifest);
      writeFileSync(join(folder, 'package.json'), `${manifests[position]}\n`);
    }
    for (const path of globSync(['*/*.md', `${LIBRARY}/docs/**/*.md`, `${LIBRARY}/examples/*.md`], { cwd: stage })) {
      rewriteLinks(join(stage, path), join(stage, LIBRARY));
    }
    use(stage);
  } finally {
    rmSync(stage, { recursive: true });
  }
}

/**
 * Returns the text of the `package.json` that is published.
 * @throws Error if a field is missing, or if the version is not the repository's
 */
export function publishedManifest(manifest: Manifest): string {
  const missing = REQUIRED_FIELDS.filter((field) => manifest[field] === undefined);
  if (missing.length > 0) {
    throw new Error(`the package.json of ${manifest.name} lacks ${missing.join(', ')}`);
  }
  const { version } = readManifest(ROOT);
  if (manifest.version !== version) {
    throw new Error(`${manifest.name} has version ${manifest.version}, but the repository has ${version}`);
  }
  const keywords = [...new Set(['raft', 'consensus', ...(manifest.keywords ?? [])])];
  const fields = Object.entries({ ...manifest, keywords }).filter(([field]) => !SOURCE_ONLY_FIELDS.includes(field));
  return JSON.stringify(Object.fromEntries(fields), (key, value) => (key === 'zlayer-source' ? undefined : value), 2);
}

function copyFiles({ folder, manifest }: Workspace, to: string): void {
  const isLibrary = manifest.name === LIBRARY;
  for (const name of [...SHARED_FILES, ...(isLibrary ? LIBRARY_FILES : [])]) {
    copyWithoutLocalFiles(join(ROOT, name), join(to, name));
  }
  for (const name of [...(manifest.files ?? []), ...(isLibrary ? [] : ['README.md'])]) {
    cpSync(join(ROOT, folder, name), join(to, name), { recursive: true });
  }
}

/**
 * Makes the links of a document work in `node_modules`. A link to the repository's documentation leads to the copy in
 * the library, which every package has as a peer. A link to a file that is not installed is replaced by its text.
 */
function rewriteLinks(file: string, library: string): void {
  const folder = dirname(file);
  const owner = join(dirname(library), relative(dirname(library), file).split(sep)[0] ?? '');
  const link = /(!?)\[([^\][]+)\]\(([^)#:]+)(#[^)]*)?\)/g;
  const text = readFileSync(file, 'utf8').replaceAll(link, (...[, image, words, target, anchor = '']) => {
    const candidates = [join(folder, target), join(library, target.replace(/^(\.\.\/)+/, ''))];
    const found = candidates.find(
      (path) => [owner, library].some((inside) => path.startsWith(inside + sep)) && existsSync(path),
    );
    return found === undefined ? words : `${image}[${words}](${relative(folder, found).replaceAll(sep, '/')}${anchor})`;
  });
  writeFileSync(file, text);
}

/** Runs the npm that started this script, if any. On Windows the command `npm` is a batch file, which needs a shell. */
export function npm(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = process.env): void {
  const script = process.env['npm_execpath'];
  const [program, words] = script?.endsWith('npm-cli.js') ? [process.execPath, [script, ...args]] : ['npm', args];
  // The compiler reports errors on standard output.
  execFileSync(program, words, { cwd, env, stdio: ['ignore', 'inherit', 'inherit'] });
}

/** `npm run create`: creates a project from one of the examples, which installs our packages from tarballs. */
import { cpSync, existsSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { createCommand, EXIT_CODES, repeatable, runCommand, UsageError } from '../shared/command.ts';
import { NPM_ELSEWHERE } from '../shared/npm-elsewhere.ts';
import { copyWithoutLocalFiles, LOCAL_FILES } from './local-files.ts';
import { npm, packWorkspaces } from './tarballs.ts';
import { LIBRARY, ROOT, readManifest, tarballName, type Workspace, withRequiredPackages } from './workspaces.ts';

const STARTER_PACKAGES = [LIBRARY, 'zlayer-consensus-cli', 'zlayer-consensus-testing'];
/** The files of a later example replace those of an earlier one. */
const TEMPLATES = {
  starter: { examples: ['starter'], packages: STARTER_PACKAGES, members: 'three nodes' },
  ledger: {
    examples: ['starter', 'ledger'],
    packages: [...STARTER_PACKAGES, 'zlayer-consensus-lmdb'],
    members: 'three nodes',
  },
  chat: { examples: ['chat'], packages: [LIBRARY, 'zlayer-consensus-cli', 'zlayer-groups'], members: 'five hosts' },
};
const DEV_SCRIPT = 'node --watch --watch-preserve-output dev.ts dev';
const TARBALL_FOLDER = 'vendor';
const IGNORED = `${LOCAL_FILES.join('\n')}\n`;
const COMPILER_OPTIONS = {
  module: 'nodenext',
  types: ['node'],
  strict: true,
  noEmit: true,
  allowImportingTsExtensions: true,
  erasableSyntaxOnly: true,
  verbatimModuleSyntax: true,
  skipLibCheck: true,
};

await runCommand(async (argv) => {
  const command = createCommand('create', 'Creates a project with three nodes, and installs its dependencies.')
    .argument('<folder>', 'a new or empty folder')
    .option('--tables', 'create a ledger in declared tables, which are on disk and may be larger than memory')
    .option('--groups', 'create a chat on five hosts instead, with a Raft group for each room')
    .addOption(repeatable('--with <package>', 'also install this package of ours', String).default([], 'none'))
    .option('--tarballs <folder>', 'use the tarballs of an earlier npm run pack')
    .parse(argv, { from: 'user' });
  const options = command.opts<{ tables?: true; groups?: true; with: string[]; tarballs?: string }>();
  if (options.tables && options.groups) {
    throw new UsageError('declared tables cannot run in groups: pass either --tables or --groups');
  }
  const onThreeNodes = options.tables ? TEMPLATES.ledger : TEMPLATES.starter;
  const { examples, packages, members } = options.groups ? TEMPLATES.chat : onThreeNodes;
  // npm runs scripts in the repository root, and passes the directory of the user's shell.
  const fromShell = (path = ''): string => resolve(process.env['INIT_CWD'] ?? '', path);
  const folder = fromShell(command.args[0]);
  if (existsSync(folder) && !(statSync(folder).isDirectory() && readdirSync(folder).length === 0)) {
    throw new UsageError(`${folder} exists and is not an empty folder`);
  }
  const workspaces = withRequiredPackages([...packages, ...options.with]);
  if (options.tarballs === undefined) {
    packWorkspaces(workspaces, join(folder, TARBALL_FOLDER));
  } else {
    copyTarballs(workspaces, fromShell(options.tarballs), join(folder, TARBALL_FOLDER));
  }
  for (const example of examples) {
    copyWithoutLocalFiles(join(ROOT, 'examples', example), folder);
  }
  if (!options.groups) {
    cpSync(join(ROOT, 'examples/starter/environment.ts'), join(folder, 'environment.ts'));
    cpSync(join(folder, 'app.ts'), join(folder, 'deployed-app.ts'));
  }
  writeProject(folder, workspaces, options.groups ? {} : { dev: DEV_SCRIPT });
  npm(['install', '--ignore-scripts'], folder, NPM_ELSEWHERE);
  console.log(`\nCreated ${folder}. With Node.js 26.1 or newer, run "npm start" there to start ${members}.`);
  return EXIT_CODES.ok;
});

function copyTarballs(workspaces: readonly Workspace[], from: string, to: string): void {
  const names = workspaces.map(({ manifest }) => tarballName(manifest));
  const missing = names.filter((name) => !existsSync(join(from, name)));
  if (missing.length > 0) {
    throw new UsageError(`${from} lacks ${missing.join(', ')}`);
  }
  for (const name of names) {
    cpSync(join(from, name), join(to, name));
  }
}

function writeProject(folder: string, workspaces: readonly Workspace[], scripts: object): void {
  const tested = readManifest(ROOT).devDependencies ?? {};
  const ours = workspaces.map(({ manifest }) => [manifest.name, `file:${TARBALL_FOLDER}/${tarballName(manifest)}`]);
  const manifest = {
    private: true,
    type: 'module',
    // npm enforces this before each script. An older Node.js would find no TypeScript tests, and report success.
    devEngines: { runtime: { name: 'node', version: '>=26.1' } },
    scripts: { ...scripts, start: 'node local-cluster.ts', test: 'node --test', check: 'tsc' },
    dependencies: { fastify: tested['fastify'], ...Object.fromEntries(ours), zod: tested['zod'] },
    devDependencies: {
      '@types/node': tested['@types/node'],
      typescript: tested['typescript-native']?.split('@').at(-1),
    },
  };
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  writeFileSync(join(folder, 'tsconfig.json'), `${JSON.stringify({ compilerOptions: COMPILER_OPTIONS }, null, 2)}\n`);
  writeFileSync(join(folder, '.gitignore'), IGNORED);
  // Unlike git, Docker matches a pattern only in the root folder.
  writeFileSync(join(folder, '.dockerignore'), `.git/\n${IGNORED.replaceAll(/^\*/gm, '**/*')}`);
}

/** Checks with programs that write once and print the result: the README, runtimes, compilers, bundlers and test runners. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, globSync, realpathSync, renameSync, rmSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import library from '../../packages/consensus/package.json' with { type: 'json' };
import { findCodeBlocks, findLinks, readRepositoryFile } from '../docs/markdown.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { documentedCommand, type Project } from './project.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const MODULES = fileURLToPath(new URL('../../node_modules/', import.meta.url));

/** The functions of fixtures/writes.mjs, and the package that each uses. */
const WRITERS = { library: 'zlayer-consensus', sqlite: 'zlayer-sqlite', coordination: 'zlayer-coordination' };
type Writer = keyof typeof WRITERS;
const ALL_WRITERS: readonly Writer[] = ['library', 'sqlite', 'coordination'];

async function freeAddress(): Promise<string> {
  return (await freeAddresses(1)).join();
}

/** Runs `command ADDRESS` until it prints the expected count, and kills it. Returns its output. */
async function expectCount(project: Project, command: string, address: string, count: number): Promise<string> {
  const program = project.start(`${command} ${address}`);
  assert.equal(await program.printed(/^count: (\d+)\n/m), String(count), program.output);
  await program.kill();
  return program.output;
}

async function countsAcrossKill(project: Project, command: string): Promise<void> {
  const address = await freeAddress();
  await expectCount(project, command, address, 1);
  await expectCount(project, command, address, 2);
}

/** Writes `app.mjs`, which imports only the writer's package. It has no top-level `await`, which CommonJS lacks. */
function writeApp(project: Project, writer: Writer): void {
  project.addFixtures('writes.mjs');
  const lines = [
    `import * as exported from '${WRITERS[writer]}';`,
    `import { ${writer} as write } from './writes.mjs';`,
    `write(exported, 'data/${writer}', process.argv[2]).then(({ count }) => console.log('count: ' + count))`,
    // For an uncaught error, Node.js prints the line of minified code first, and may exit before the pipe has taken it.
    '  .catch((error) => { console.log(error.stack); process.exit(1); });',
  ];
  project.write('app.mjs', lines.join('\n'));
}

export async function runWriters(project: Project, runtime: string): Promise<void> {
  for (const writer of ALL_WRITERS) {
    writeApp(project, writer);
    await countsAcrossKill(project, `${runtime} app.mjs`);
  }
}

/** Runs the README's program on one node, on three, and after `kill -9` on two of them. Only the leading digits of its ports are changed. */
export async function runReadmeProgram(project: Project, runtime: string): Promise<void> {
  const readme = readRepositoryFile('README.md');
  const [, file = ''] = /Save this as `(.+?)`/.exec(readme) ?? [];
  const program = findCodeBlocks(readme).find(({ language }) => language === 'ts')?.code ?? '';
  project.write(file, program.replaceAll('127.0.0.1:900', await freeAddressPrefix()));
  for (const { commandLines, counts } of [
    { commandLines: [''], counts: [1] },
    { commandLines: ['1 3', '2 3', '3 3'], counts: [1, 2, 3] },
    { commandLines: ['1 3', '2 3'], counts: [4, 5] },
  ]) {
    const nodes = commandLines.map((words) => project.start(`${runtime} ${file} ${words}`));
    // Bun prints an object on several lines.
    const printed = await Promise.all(nodes.map((node) => node.printed(/^\{\s+ok: true,\s+value: (\d+),?\s\}/m)));
    await Promise.all(nodes.map((node) => node.kill()));
    assert.deepEqual(printed.map(Number).toSorted(), counts);
  }
}

/** Returns a text that becomes a free address when a digit from 1 to 4 is appended. */
export async function freeAddressPrefix(): Promise<string> {
  for (;;) {
    const addresses = await freeAddresses(14);
    const prefixes = addresses.map((address) => address.slice(0, -1));
    const prefix = prefixes.find((candidate) => [1, 2, 3, 4].every((id) => addresses.includes(`${candidate}${id}`)));
    if (prefix !== undefined) {
      return prefix;
    }
  }
}

/** Installs the library as the README does, from a repository that has the files of this working tree. */
async function installFromGit(project: Project): Promise<void> {
  const repository = join(project.folder, 'library.git');
  const git = `git --git-dir=${repository} --work-tree=${ROOT} -c user.name=test -c user.email=test@example.com`;
  await project.run(`git init --bare ${repository}`);
  await project.run(`${git} add --all`);
  await project.run(`${git} commit --quiet --no-gpg-sign --no-verify --message=library`);
  const readme = readRepositoryFile('README.md');
  const [, allowGit = '', fromGit = ''] = /^(npm config .*)\n(npm install git\+URL)$/m.exec(readme) ?? [];
  await project.run(allowGit);
  // npm runs on the machine's own Node.js, which may be too old for the build.
  const path = process.env['PATH']?.split(delimiter).filter((folder) => !folder.includes('node_modules'));
  await project.run(`PATH='${path?.join(delimiter)}' ${fromGit.replace('URL', pathToFileURL(repository).href)}`);
  const [peer = ''] = /npm install PATH[^`]+/.exec(readme) ?? [];
  await project.run(`${peer.replace('PATH/TO', project.tarballs)} --ignore-scripts`);
  const { packages } = JSON.parse(project.read('package-lock.json'));
  const copies = Object.keys(packages).filter((folder) => folder.endsWith(`/${library.name}`));
  assert.deepEqual(
    copies.map((folder) => packages[folder].resolved.slice(0, 4)),
    ['git+'],
  );
}

/** The published types omit internal members, so a call can compile against the sources but not against the package. */
const BACKUPS = `
import type { ConsensusNode } from 'zlayer-consensus';
import { backUpNode, startBackups } from 'zlayer-consensus/offline';

declare const node: ConsensusNode<string, number>;
startBackups(node, { folder: 'backups' });
void backUpNode(node, { file: 'backup' });
`;

export async function checkReadme(project: Project): Promise<void> {
  await installFromGit(project);
  await runReadmeProgram(project, 'node');

  const entryPoints = Object.keys(library.exports).filter((path) => path !== './package.json');
  project.write('entry-points.mts', entryPoints.map((path) => `import '${join(library.name, path)}';`).join('\n'));
  project.write('backups.mts', BACKUPS);
  const asReadmeSays = `--module nodenext --types node --typeRoots ${MODULES}@types`;
  const strict = '--strict --exactOptionalPropertyTypes --noUncheckedIndexedAccess --erasableSyntaxOnly';
  await project.run(`node ${MODULES}typescript/bin/tsc --noEmit --skipDefaultLibCheck ${asReadmeSays} ${strict} *.mts`);
  assert.ok(existsSync(join(project.folder, 'node_modules', library.name, 'docs/operations/running.md')));
  // The index of the documentation reaches the internals only through this file.
  assert.ok(existsSync(join(project.folder, 'node_modules', library.name, 'CONTRIBUTING.md')));
  checkDocuments(project, library.name);
}

/** Checks that an installed package has its licence and changelog, and that the links of its documents work. */
export function checkDocuments(project: Project, name: string): void {
  const installed = join('node_modules', name);
  assert.equal(project.read(join(installed, 'LICENSE')), readRepositoryFile('LICENSE'));
  const documents = globSync([`${installed}/*.md`, `${installed}/docs/**/*.md`], { cwd: project.folder });
  assert.ok(['README.md', 'CHANGELOG.md'].every((file) => documents.includes(join(installed, file))));
  const broken = documents.flatMap((path) => {
    const links = findLinks(project.read(path)).filter((link) => !/^(#|https?:)/.test(link));
    // pnpm installs a link to the package, and puts its peers next to the link's target.
    const folder = realpathSync(join(project.folder, dirname(path)));
    return links.filter((link) => !existsSync(join(folder, link.replace(/#.*/, '')))).map((link) => `${path}: ${link}`);
  });
  assert.deepEqual(broken, []);
}

/** Compiles a CommonJS program with each of the commands, and runs it on the same data. */
export async function checkCommonJs(project: Project, compilers: readonly string[]): Promise<void> {
  project.write('app.ts', readRepositoryFile('test/compat/fixtures/common-js.ts.txt'));
  const address = await freeAddress();
  for (const [position, compiler] of compilers.entries()) {
    await project.run(`node node_modules/${compiler} --strict --target es2022 --types node app.ts`);
    assert.match(project.read('app.js'), /require\("zlayer-consensus"\)/);
    await expectCount(project, 'node app.js', address, position + 1);
  }
}

/** Bundles a program for each package, and runs it without `node_modules`, except for the `lmdb` package. */
export async function checkBundler(
  project: Project,
  command: string,
  bundle: string,
  missingLmdb: RegExp = /cannot load the package lmdb/,
): Promise<void> {
  const at = (path: string): string => join(project.folder, path);
  rmSync(at('data'), { recursive: true, force: true });
  for (const writer of ALL_WRITERS) {
    writeApp(project, writer);
    await project.run(command);
    renameSync(at('node_modules'), at('hidden'));
    if (writer === 'coordination') {
      const withoutLmdb = project.start(`node ${bundle} ${await freeAddress()}`);
      assert.equal(await withoutLmdb.exit, 1);
      assert.match(withoutLmdb.output, missingLmdb);
      const filter = (path: string): boolean => !/hidden\/(zlayer-|\.bin|@?esbuild|@vercel)/.test(path);
      cpSync(at('hidden'), at('node_modules'), { recursive: true, filter });
    }
    await countsAcrossKill(project, `node ${bundle}`);
    rmSync(at('node_modules'), { recursive: true, force: true });
    renameSync(at('hidden'), at('node_modules'));
  }
}

export async function checkEsbuild(project: Project): Promise<void> {
  const command = documentedCommand('esbuild');
  await checkBundler(project, command, 'dist/app.mjs');
  await checkBundler(project, command.replace('=esm', '=cjs').replace('dist/app.mjs', 'dist/app.cjs'), 'dist/app.cjs');
}

/** Runs the guide's test and fixtures/nodes.test.js with each of the commands, which must enable fake timers. */
async function runTests(project: Project, commands: readonly string[]): Promise<void> {
  for (const [position, command] of commands.entries()) {
    const env = { ADDRESS: await freeAddress(), DATA: `data/${position}` };
    assert.match(await project.run(command, env), /Tests:? +4 passed/);
  }
}

export async function checkJest(project: Project): Promise<void> {
  project.addRecipes('visits.test.js');
  project.addFixtures('writes.mjs', 'nodes.test.js');
  const command = `${documentedCommand('npx jest')} --runInBand --no-cache`;
  const jest = { fakeTimers: { enableGlobally: true }, testTimeout: 120_000 };
  project.write('package.json', JSON.stringify({ type: 'module', jest }));
  await runTests(project, [command]);

  rmSync(join(project.folder, 'data'), { recursive: true });
  project.write('package.json', JSON.stringify({ type: 'commonjs', jest }));
  for (const name of ['visits.test.js', 'nodes.test.js']) {
    project.write(
      name,
      project.read(name).replaceAll(/^import (?:\* as )?(.+) from (.+);/gm, 'const $1 = require($2);'),
    );
  }
  await runTests(project, [command]);
}

export async function checkVitest(project: Project): Promise<void> {
  project.addRecipes('visits.test.js');
  project.addFixtures('writes.mjs', 'nodes.test.js');
  project.write('fake-timers.js', 'vi.useFakeTimers();');
  project.write(
    'vitest.config.mjs',
    "export default { test: { setupFiles: 'fake-timers.js', testTimeout: 120_000 } };",
  );
  const pools = ['forks', 'threads', 'vmForks', 'vmThreads'];
  await runTests(
    project,
    pools.map((pool) => `${documentedCommand('vitest')} --pool=${pool}`),
  );
}

export async function checkLoggers(project: Project): Promise<void> {
  project.addFixtures('loggers.mjs');
  const address = await freeAddress();
  const lines = {
    console: /^node 1 leads in term \d+ \{\s[^}]*nodeId: 1/m,
    pino: /^(?=.*"msg":"node 1 leads).*"nodeId":1/m,
    winston: /^(?=.*"message":"node 1 leads).*"nodeId":1/m,
  };
  for (const [position, [logger, line]] of Object.entries(lines).entries()) {
    const program = project.start(`node loggers.mjs ${logger} ${address}`);
    assert.equal(await program.printed(/^count: (\d+)\n/m), String(position + 1));
    await program.printed(line);
    await program.kill();
  }
}

export async function checkOldNode(project: Project): Promise<void> {
  const importOn = async (version: string, name: string): Promise<string | undefined> => {
    const node = `node_modules/node-${version}/bin/node`;
    const program = project.start(`${node} --input-type=module --eval "import '${name}'"`);
    assert.equal(await program.exit, 1);
    return /^\w*Error.*/m.exec(program.output)?.[0].replace(/(is Node.js \d+)\.\d+\.\d+$/, '$1');
  };
  const sentence = (name: string, version: string): string =>
    `Error: ${name} needs Node.js 26.1 or newer, but this is Node.js ${version}`;
  // Node.js 20 lacks node:sqlite.
  for (const version of ['20', '24', '26']) {
    for (const name of [library.name, `${library.name}/client`, 'zlayer-coordination', 'zlayer-consensus-testing']) {
      assert.equal(await importOn(version, name), sentence(library.name, version));
    }
    assert.equal(await importOn(version, 'zlayer-sqlite'), sentence('zlayer-sqlite', version));
  }
}

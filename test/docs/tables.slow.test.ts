/** Follows docs/guide/tables.md from the sources, and runs the program of the package's README. */
import assert from 'node:assert/strict';
import { cpSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { Project } from '../compat/project.ts';
import { withDiff } from '../compat/tutorial.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { problemsOf } from './compile.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const FROM_SOURCE = { NODE_OPTIONS: '--conditions=zlayer-source', NODE_TEST_CONTEXT: undefined };
const blocks = findCodeBlocks(readRepositoryFile('docs/guide/tables.md'));
const codeOf = (language: string): string[] =>
  blocks.flatMap((block) => (block.language === language ? block.code : []));

function createProject(t: TestContext): Project {
  const project = new Project(t, '');
  project.write('package.json', '{ "type": "module" }');
  symlinkSync(join(ROOT, 'node_modules'), join(project.folder, 'node_modules'));
  return project;
}

function typeProblems(project: Project): readonly string[] {
  const names = ['app.ts', 'deployed-app.ts', 'server.ts', 'environment.ts', 'app.test.ts'];
  const files = new Map(names.map((name) => [join(ROOT, name), project.read(name)]));
  return problemsOf(files, { isolatedDeclarations: false, declaration: false });
}

test('the guide builds the ledger of examples/ledger, and adds an index in a second release', async (t) => {
  assert.deepEqual(codeOf('ts'), [readRepositoryFile('examples/ledger/app.ts')]);
  const project = createProject(t);
  for (const example of ['starter', 'ledger']) {
    cpSync(join(ROOT, 'examples', example), project.folder, { recursive: true });
  }
  project.write('deployed-app.ts', project.read('app.ts'));
  const [peer = '', http = ''] = await freeAddresses(2);
  const environment = readRepositoryFile('examples/starter/environment.ts').replace('127.0.0.1:9000', peer);
  project.write('environment.ts', environment.replace('port: 8000', `port: ${http.split(':')[1]}`));
  const [, moving = '', paging = '', searching = ''] = codeOf('sh');
  const outputOf = async (script: string): Promise<string> => {
    const node = project.start('node dev.ts dev', FROM_SOURCE);
    await node.printed(/serves/);
    project.write('steps.sh', script.replaceAll('127.0.0.1:8000', http));
    await project.run('bash -e steps.sh > output').finally(() => node.kill());
    return project.read('output').replaceAll(/"atMs":\d{13}/g, '"atMs":1799436000000');
  };
  const first = await outputOf(moving + paging);

  for (const diff of codeOf('diff')) {
    const file = diff.includes('http.') ? 'server.ts' : 'app.ts';
    project.write(file, withDiff(project.read(file), diff));
  }
  const second = await outputOf(`${paging.split('\n')[0]}\n${searching}`);
  assert.equal(first + second, codeOf('text').join(''));
  assert.match(await project.run('node --test', FROM_SOURCE), /pass 2/);
  assert.deepEqual(typeProblems(project), []);
});

test('the program in the README of zlayer-consensus-lmdb prints what it shows', async (t) => {
  const [, program, output] = findCodeBlocks(readRepositoryFile('packages/lmdb/README.md'));
  const [address = ''] = await freeAddresses(1);
  const project = createProject(t);
  project.write('stock.mts', program?.code.replace('127.0.0.1:9001', address) ?? '');
  assert.ok((await project.run('node stock.mts', FROM_SOURCE)).includes(output?.code ?? assert.fail()));
});

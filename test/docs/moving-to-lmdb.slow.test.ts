/** Follows docs/guide/moving-to-lmdb.md from the sources, on a cluster with the tutorial's final code and data. */
import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddressPrefix } from '../compat/programs.ts';
import { Project } from '../compat/project.ts';
import { withDiff } from '../compat/tutorial.ts';
import { fileNameOf, findCodeBlocks, readRepositoryFile } from './markdown.ts';

const tutorial = readRepositoryFile('docs/guide/tutorial.md');
const SHELL_FUNCTIONS = tutorial.match(/^\w+\(\) \{.*\}$/gm) ?? [];

const TUTORIAL_DATA = `
start 1; start 2; start 3; ready 1; ready 2; ready 3
for booking in A1/Ada A2/Bob B1/Cleo B2/Cleo B3/Cleo; do curl -fs -X PUT 127.0.0.1:8001/seats/$booking; done
curl -fs --retry 6 -X DELETE 127.0.0.1:8001/seats/A1
stop 1; stop 2; stop 3`;

function writeTutorialProject(project: Project): void {
  project.write('package.json', '{ "type": "module" }');
  symlinkSync(join(ROOT, 'node_modules'), join(project.folder, 'node_modules'));
  for (const file of ['app.ts', 'server.ts']) {
    project.write(file, readRepositoryFile(`examples/starter/${file}`));
  }
  for (const { code } of findCodeBlocks(tutorial).filter(({ language }) => language === 'diff')) {
    const file = code.includes('http.') ? 'server.ts' : 'app.ts';
    project.write(file, withDiff(project.read(file), code));
  }
}

test("the guide moves the tutorial's service to LMDB, where three voters serve its data", async (t) => {
  const project = new Project(t, '');
  const ports = { '800': await freeAddressPrefix(), '900': await freeAddressPrefix() };
  const withFreePorts = (code: string): string =>
    code.replaceAll(/\b[89]00(?=\d\b|\$)/g, (digits) => Reflect.get(ports, digits).split(':')[1]);
  const cli = `node ${join(ROOT, 'packages/cli/src/main.ts')}`;
  const run = (steps: readonly string[]): Promise<string> => {
    const cleanUp = "trap 'tail -n 20 node-*.log; kill -9 $(jobs -p) 2>/dev/null || true' EXIT";
    const script = withFreePorts([cleanUp, ...SHELL_FUNCTIONS, ...steps].join('\n'));
    project.write('steps.sh', script.replaceAll('npx --no zlayer-consensus', cli));
    return project.start('bash -e steps.sh', { NODE_OPTIONS: '--conditions=zlayer-source' }).succeeded();
  };
  writeTutorialProject(project);
  project.write('environment.ts', withFreePorts(readRepositoryFile('examples/starter/environment.ts')));
  await run([TUTORIAL_DATA]);

  const steps: string[] = [];
  let expected = '';
  for (const { language, code } of findCodeBlocks(readRepositoryFile('docs/guide/moving-to-lmdb.md'))) {
    if (language === 'ts') {
      project.write(fileNameOf(code) ?? 'app.ts', code);
    } else if (language === 'diff') {
      project.write('server.ts', withDiff(project.read('server.ts'), code));
    } else if (language === 'sh') {
      steps.push(`{\n${code}} >> output`);
    } else {
      expected += code;
    }
  }
  const log = await run([
    'rm node-*.log',
    ...steps,
    "until grep -q 'the voters are 1, 2, 3' node-1.log; do sleep 0.2; done",
  ]);
  assert.equal(project.read('output'), expected, log);
});

/** Follows docs/guide/moving-to-lmdb.md from the sources, on a cluster with the tutorial's final code and data. */
import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddressPrefix } from '../compat/programs.ts';
import { Project } from '../compat/project.ts';
import { withDiff } from '../compat/tutorial.ts';
import { FROM_SOURCE } from './ledger-reader.ts';
import { fileNameOf, findCodeBlocks, readRepositoryFile } from './markdown.ts';

const tutorial = readRepositoryFile('docs/guide/tutorial.md');
const SHELL_FUNCTIONS = tutorial.match(/^\w+\(\) \{.*\}$/gm) ?? [];

/** The HTTP server listens a moment after its node is ready. */
const SERVING = 'until curl -fs 127.0.0.1:8001/seats; do sleep 0.2; done';
const START = `start 1; start 2; start 3; ready 1; ready 2; ready 3; ${SERVING}`;
const STOP = 'stop 1; stop 2; stop 3';
const FIRST_BOOKINGS = 'for booking in A1/Ada A2/Bob; do curl -fs -X PUT 127.0.0.1:8001/seats/$booking; done';
const LATER_BOOKINGS = `
for booking in B1/Cleo B2/Cleo B3/Cleo; do curl -fs -X PUT 127.0.0.1:8001/seats/$booking; done
curl -fs --retry 6 -X DELETE 127.0.0.1:8001/seats/A1`;

const ISO_TIME = /\d{4}-\d\d-\d\dT\S+Z/;

function writeTutorialRelease(project: Project): void {
  for (const file of ['app.ts', 'server.ts']) {
    project.write(file, readRepositoryFile(`examples/starter/${file}`));
  }
  for (const { code } of findCodeBlocks(tutorial).filter(({ language }) => language === 'diff')) {
    const file = code.includes('http.') ? 'server.ts' : 'app.ts';
    project.write(file, withDiff(project.read(file), code));
  }
}

/** A project with the tutorial's final code, whose commands use free ports. */
async function createProject(t: TestContext) {
  const project = new Project(t, '');
  const ports = { '800': await freeAddressPrefix(), '900': await freeAddressPrefix() };
  const withFreePorts = (code: string): string =>
    code.replaceAll(/\b[89]00(?=\d\b|\$)/g, (digits) => Reflect.get(ports, digits).split(':')[1]);
  const cli = `node ${join(ROOT, 'packages/cli/src/main.ts')}`;
  const run = (steps: readonly string[]): Promise<string> => {
    const cleanUp = "trap 'tail -n 20 node-*.log; kill -9 $(jobs -p) 2>/dev/null || true' EXIT";
    const script = withFreePorts([cleanUp, ...SHELL_FUNCTIONS, ...steps].join('\n'));
    project.write('steps.sh', script.replaceAll('npx --no zlayer-consensus', cli));
    return project.start('bash -e steps.sh', FROM_SOURCE).succeeded();
  };
  project.write('package.json', '{ "type": "module" }');
  symlinkSync(join(ROOT, 'node_modules'), join(project.folder, 'node_modules'));
  writeTutorialRelease(project);
  const environment = withFreePorts(readRepositoryFile('examples/starter/environment.ts'));
  project.write('environment.ts', environment);
  return { project, run, environment };
}

type Setup = Awaited<ReturnType<typeof createProject>>;

/** Writes the files of the guide, and returns its shell commands and their output. */
function writeLmdbRelease(project: Project): { readonly steps: string[]; readonly expected: string } {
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
  return { steps, expected };
}

/** Follows the guide, and checks that three voters serve the tutorial's data. */
async function move({ project, run }: Setup): Promise<void> {
  const { steps, expected } = writeLmdbRelease(project);
  const log = await run([
    'rm -f node-*.log output',
    ...steps,
    "until grep -q 'the voters are 1, 2, 3' node-1.log; do sleep 0.2; done",
  ]);
  const [time = ''] = ISO_TIME.exec(project.read('output')) ?? [];
  assert.ok(Math.abs(Date.now() - Date.parse(time)) < 600_000, `the last entry was written at ${time}`);
  assert.equal(project.read('output'), expected.replace(ISO_TIME, time), log);
}

test("the guide moves the tutorial's service to LMDB, and takes no data from a rehearsal in the same folder", async (t) => {
  const setup = await createProject(t);
  const { project, run } = setup;
  await run([START, FIRST_BOOKINGS, STOP, 'cp -a data original']);
  const [convert = ''] = writeLmdbRelease(project).steps;
  await run([convert, 'rm -r data', 'mv original data']);
  writeTutorialRelease(project);
  await run([START, LATER_BOOKINGS, STOP]);
  // Without `-e`, as in a terminal: the data must stay in place, so that the restore is refused too.
  const refusal = await run(['set +e', convert, 'test -d data/node-1']);
  assert.match(refusal, /lmdb.backup already exists: remove it/);
  await run(['rm lmdb.backup']);
  await move(setup);
});

test('the guide moves a cluster that has grown from one node, and was then restored', async (t) => {
  const setup = await createProject(t);
  const { project, run, environment } = setup;
  const operations = findCodeBlocks(readRepositoryFile('docs/operations/running.md')).map(({ code }) => code);
  const commandWith = (text: string): string =>
    operations.flatMap((code) => code.split('\n')).find((line) => line.includes(text)) ?? assert.fail(text);
  const addOthers = `for id in 2 3; do
    start $id
    until curl -fs -o /dev/null 127.0.0.1:900$id/livez; do sleep 0.2; done
    ${commandWith('add --id $id')}
  done`;
  project.write(
    'environment.ts',
    environment.replace('peers, directory', 'peers: id === 1 ? peers.slice(0, 1) : peers, directory'),
  );
  await run(['start 1', SERVING, FIRST_BOOKINGS, 'kill "$(cat node-1.pid)"; wait']);
  project.write('environment.ts', environment);
  await run(['start 1; ready 1', addOthers, STOP]);
  const restore = [STOP, 'mv data old-data', commandWith('--to data/node-1'), 'start 1; ready 1'];
  await run([START, commandWith('backup --to'), ...restore, addOthers, LATER_BOOKINGS, STOP]);
  await move(setup);
});

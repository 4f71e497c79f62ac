/**
 * Follows the tutorial in one shell. It runs the `sh` blocks, compares their output with the `text` block that
 * follows, and applies the `diff` blocks. Only the leading digits of the ports are changed.
 */
import assert from 'node:assert/strict';
import { ROOT } from '../../tools/package/workspaces.ts';
import { type CodeBlock, findCodeBlocks, readRepositoryFile } from '../docs/markdown.ts';
import { freeAddressPrefix } from './programs.ts';
import type { Project } from './project.ts';

export async function checkTutorial(project: Project): Promise<void> {
  const [creation, listing, ...steps] = findCodeBlocks(readRepositoryFile('docs/guide/tutorial.md'));
  // The clone is already installed, and is shared with other tests, so the packages are not built again.
  assert.equal(creation?.code, 'npm ci\nnpm run create -- ../seats\ncd ../seats\n');
  await project.run(`npm --prefix ${ROOT} run create -- seats --tarballs ${project.tarballs}`);
  assert.equal(project.read('seats/app.ts'), listing?.code);
  assert.match(project.read('seats/.gitignore'), /^\*\.key$/m);
  assert.match(project.read('seats/.dockerignore'), /^\*\*\/\*\.key$/m);
  assert.match(project.read('seats/.gitignore'), /^\*\.backup\n\*\.partial$/m);
  assert.match(project.read('seats/.dockerignore'), /^\*\*\/\*\.backup$/m);
  const [, chart] = /^helm install \w+ (\S+)/m.exec(readRepositoryFile('docs/operations/running.md')) ?? [];
  assert.match(project.read(`seats/${chart}/Chart.yaml`), /name: zlayer/);

  const ports = { '800': await freeAddressPrefix(), '900': await freeAddressPrefix() };
  const withFreePorts = (code: string): string =>
    code.replaceAll(/\b[89]00(?=\d\b|\$)/g, (digits) => Reflect.get(ports, digits).split(':')[1]);
  // Only the ports that end in 1 to 4 are free, so `npm run dev` gets those of node 1.
  const environment = project.read('seats/environment.ts').replaceAll(/(?<=\b[89]00)0\b/g, '1');
  project.write('seats/environment.ts', withFreePorts(environment));
  const programs = {
    'app.ts': project.read('seats/app.ts'),
    'server.ts': project.read('seats/server.ts'),
  };
  const script = ['set -e', 'cd seats', "trap 'tail -n 20 node-*.log; kill -9 $(jobs -p) 2>/dev/null || true' EXIT"];
  for (const { language, code, line } of steps) {
    if (language === 'diff') {
      const file = code.includes('http.') ? 'server.ts' : 'app.ts';
      programs[file] = withDiff(programs[file], withFreePorts(code));
      project.write(`edit-${line}`, programs[file]);
      script.push(`cp ../edit-${line} ${file}`);
    } else if (language === 'sh') {
      script.push(`{\n${withFreePorts(code)}} > ../output-${line}`, `cat ../output-${line}`);
    } else {
      assert.equal(language, 'text', `the block at line ${line} would not be tested`);
    }
  }
  project.write('tutorial.sh', script.join('\n'));
  const log = await project.run('bash tutorial.sh');
  compareOutputs(project, steps, log);
  await checkDailyLoop(project, { first: listing?.code ?? '', next: programs['app.ts'] }, withFreePorts('8001'));
}

/** `npm run dev` keeps its data across saves, migrates before it serves, and explains the edits that it refuses. */
async function checkDailyLoop(project: Project, apps: { first: string; next: string }, port: string): Promise<void> {
  project.write('seats/app.ts', apps.first);
  const dev = project.start('npm --prefix seats run dev');
  const save = async (app: string, expected: string): Promise<void> => {
    const pattern = new RegExp(`^[^]{${dev.output.length}}[^]*${expected}`);
    project.write('seats/app.ts', app);
    await dev.printed(pattern);
  };
  const call = (method: string, path: string): Promise<unknown> =>
    fetch(`http://127.0.0.1:${port}/seats/${path}`, { method }).then((response) => response.json());
  await dev.printed(/node 1 serves/);
  assert.deepEqual(await call('PUT', 'A1/Ada'), { ok: true, value: { sold: 1 } });
  await save(
    apps.first.replace('new Map() }', 'new Map(), audit: [] }'),
    'initialState has changed.*data/dev[^]*Failed',
  );
  await save(apps.next, 'the migrations up to 2 have run');
  assert.deepEqual(await call('DELETE', 'A1'), { ok: true, value: { cancelled: ['A1'] } });
  await save(apps.first, 'supports only up to 1.*delete data/dev');
}

function compareOutputs(project: Project, steps: readonly CodeBlock[], log: string): void {
  for (const [position, { language, code }] of steps.entries()) {
    if (language === 'text') {
      // curl prints an empty line for each attempt that it retries.
      const output = project.read(`output-${steps[position - 1]?.line}`).replaceAll(/^\n/gm, '');
      assert.equal(output, code, `expected:\n${code}but got:\n${output}\n${log}`);
    }
  }
}

export function withDiff(program: string, diff: string): string {
  const side = (omitted: string): string =>
    diff
      .split(/(?<=\n)/)
      .flatMap((line) => (line.startsWith(omitted) ? [] : line.slice(1)))
      .join('');
  assert.ok(program.includes(side('+')), `the program lacks the lines that this edit changes:\n${diff}`);
  return program.replace(side('+'), () => side('-'));
}

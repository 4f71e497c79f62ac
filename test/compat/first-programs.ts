/** Runs the first program of a package's README in a project that has the package installed. */
import assert from 'node:assert/strict';
import type { Workspace } from '../../tools/package/workspaces.ts';
import { findCodeBlocks } from '../docs/markdown.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { freeAddressPrefix, runReadmeProgram } from './programs.ts';
import type { Project } from './project.ts';

type Runner = (project: Project, readme: string, version: string) => Promise<void>;

/** The READMEs whose first program is not one process that prints a fixed text and exits. */
const RUNNERS: Readonly<Record<string, Runner>> = {
  'zlayer-consensus': (project) => runReadmeProgram(project, 'node'),
  'zlayer-consensus-cli': runCommandLine,
  'zlayer-consensus-testing': runTest,
  'zlayer-etcd': runEtcd,
  'zlayer-sqlite': runShop,
};

export async function runFirstProgram(project: Project, { manifest }: Workspace): Promise<void> {
  const readme = project.read(`node_modules/${manifest.name}/README.md`);
  await (RUNNERS[manifest.name] ?? runAndCompareOutput)(project, readme, manifest.version);
}

/** Saves the first TypeScript block under the name that the README gives it, and returns that name. */
async function saveProgram(project: Project, readme: string): Promise<string> {
  const file = /Save this[\w ]* as `(.+?)`/.exec(readme)?.[1];
  const code = findCodeBlocks(readme).find(({ language }) => language === 'ts')?.code;
  assert.ok(file !== undefined && code !== undefined, 'the README lacks "Save this as `FILE`" or a ts block');
  project.write(file, code.replaceAll('127.0.0.1:900', await freeAddressPrefix()));
  return file;
}

function lineWith(readme: string, start: string): string {
  const line = readme.split('\n').find((candidate) => candidate.startsWith(start));
  assert.ok(line !== undefined, `the README has no command that starts with ${start}`);
  return line;
}

async function runAndCompareOutput(project: Project, readme: string): Promise<void> {
  const expected = findCodeBlocks(readme).find(({ language }) => language === 'text')?.code;
  assert.ok(expected !== undefined, "show the program's output in a text block, or add the package to RUNNERS");
  await project.run(`node ${await saveProgram(project, readme)} > output.txt`);
  assert.equal(project.read('output.txt'), expected);
}

async function runTest(project: Project, readme: string): Promise<void> {
  assert.match(await project.run(`node --test ${await saveProgram(project, readme)}`), /^\W*pass 1$/m);
}

async function runCommandLine(project: Project, readme: string, version: string): Promise<void> {
  assert.match(await project.run(lineWith(readme, 'npx ')), /recover-quorum/);
  assert.equal((await project.run('node_modules/.bin/zlayer-consensus --version')).trim(), version);
}

async function runShop(project: Project, readme: string): Promise<void> {
  const file = await saveProgram(project, readme);
  const peers = await freeAddresses(3);
  const nodes = [1, 2, 3].map((id) => project.start(`node ${file} ${id} ${peers.join(' ')}`));
  await Promise.all(nodes.map((node) => node.printed(/^sold out$/m)));
  // 300 pens, two at a time.
  assert.equal(new Set(nodes.flatMap(({ output }) => output.match(/^sale \d+$/gm) ?? [])).size, 150);
}

async function runEtcd(project: Project, readme: string): Promise<void> {
  const [client = '', peer = ''] = await freeAddresses(2);
  const server = project.start(lineWith(readme, 'npx --no zlayer-etcd'), {
    ETCD_LISTEN_CLIENT_URLS: `http://${client}`,
    ETCD_INITIAL_CLUSTER: `default=http://${peer}`,
  });
  await server.printed(new RegExp(client));
  // foo=bar, in base64. The README uses etcdctl for this, which may not be installed.
  const put = await fetch(`http://${client}/v3/kv/put`, { method: 'POST', body: '{"key":"Zm9v","value":"YmFy"}' });
  assert.equal(put.status, 200, await put.text());
  assert.match(await project.run(lineWith(readme, 'curl ').replace('localhost:2379', client)), /"value":"YmFy"/);
}

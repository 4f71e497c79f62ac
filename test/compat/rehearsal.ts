/**
 * The rehearsal that `npm run release` starts: publishes the tarballs in `release/` to a temporary Verdaccio, installs
 * each package by its name with npm and with pnpm, and runs the first program of its README.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { stopOnSignals } from 'zlayer-consensus';
import { RELEASE_FOLDER } from '../../tools/package/tarballs.ts';
import { publishedWorkspaces, withRequiredPackages } from '../../tools/package/workspaces.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { runFirstProgram } from './first-programs.ts';
import { checkDocuments } from './programs.ts';
import { killAllCommands, Project } from './project.ts';
import { PNPM } from './setups.ts';

const VERDACCIO = 'verdaccio@6.10.4';
const NAMES = publishedWorkspaces().map(({ manifest }) => manifest.name);

test('the release', { concurrency: 2 }, async (t) => {
  stopOnSignals(killAllCommands);
  const tools = new Project(t, RELEASE_FOLDER);
  const registry = await startRegistry(tools);
  for (const name of NAMES) {
    // The tag is explicit because npm requires one for a prerelease.
    await tools.run(`npm publish ${tools.pathsOf([name])} --registry ${registry} --tag latest`);
  }

  // Caches are separate from the user's, which could hold an earlier rehearsal's tarball of the same version.
  const cache = (name: string): string => join(tools.folder, 'caches', name);
  const installers = {
    npm: `npm install --cache ${cache('npm')}`,
    pnpm: `XDG_CACHE_HOME=${cache('pnpm')} ${tools.folder}/node_modules/.bin/pnpm add --store-dir ${cache('store')}`,
  };
  const runs = publishedWorkspaces().flatMap((workspace) =>
    Object.entries(installers).map(([manager, install]) => {
      const { name, version } = workspace.manifest;
      return t.test(`${name} installs with ${manager}, and its first program runs`, async (inner: TestContext) => {
        const project = new Project(inner, RELEASE_FOLDER);
        await project.run('npm init -y');
        // The programs import the package's peers too, and pnpm exposes only the packages that are named.
        const names = withRequiredPackages([name]).map(({ manifest }) => manifest.name);
        await project.run(`${install} --ignore-scripts --registry ${registry} ${names.join(' ')}`);
        assert.equal(JSON.parse(project.read(`node_modules/${name}/package.json`)).version, version);
        checkDocuments(project, name);
        await runFirstProgram(project, workspace);
      });
    }),
  );
  await Promise.all(runs);
});

/** Installs Verdaccio and pnpm, and starts Verdaccio on a loopback port. Resolves with its URL. */
async function startRegistry(tools: Project): Promise<string> {
  // The install script of pnpm provides its executable.
  tools.write('package.json', JSON.stringify({ private: true, allowScripts: { pnpm: true } }));
  await tools.run(`npm install ${VERDACCIO} ${PNPM}`);
  const upstream = (await tools.run('npm config get registry --loglevel=error')).trim();
  const [address] = await freeAddresses(1);
  // Our names have no `proxy`, so they are never looked up upstream. Nothing else can be published.
  const ours = Object.fromEntries(NAMES.map((name) => [name, { access: '$all', publish: '$all' }]));
  const config = {
    storage: 'storage',
    uplinks: { upstream: { url: upstream, timeout: '120s' } },
    packages: { ...ours, '**': { access: '$all', proxy: 'upstream' } },
    max_body_size: '100mb',
    web: { enable: false },
    log: { type: 'stdout', format: 'pretty', level: 'info' },
  };
  // JSON is a subset of YAML.
  tools.write('verdaccio.yaml', JSON.stringify(config));
  // npm does not publish without a token, although this registry needs none.
  tools.write('.npmrc', `//${address}/:_authToken=unused\n`);
  await tools.start(`node_modules/.bin/verdaccio --config verdaccio.yaml --listen ${address}`).printed(/http address/);
  return `http://${address}/`;
}

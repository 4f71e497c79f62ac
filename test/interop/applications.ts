/**
 * Runs real applications on a plain file and on three nodes of zlayer-sqlite: their first migration, one that rebuilds a
 * referenced table, concurrent work, a rolling restart, and `kill -9` of the leader. docs/reference/other-software.md
 * has the results, and the folder `fixtures` has each application's configuration.
 */
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { UsageError } from '../../tools/shared/command.ts';
import { type Deployment, Embedded, OnFile, type Project, Served, type Tally } from './deployments.ts';
import { run } from './tools.ts';

interface Application {
  /** The name of its fixture, and of the project in which it is installed. */
  readonly fixture: string;
  readonly packages: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  readonly isEmbedded?: true;
  /** Its driver never recovers from a request that breaks off. */
  readonly staysBroken?: true;
  /** Its transactions are not relayed, so one fails if its driver opens a connection to another node. */
  readonly needsOneNode?: true;
}

const PAYLOAD = { fixture: 'payload', packages: ['payload@3.97.0', '@payloadcms/db-sqlite@3.97.0'] };
const APPLICATIONS: Readonly<Record<string, Application>> = {
  'better-auth': {
    fixture: 'better-auth',
    packages: ['better-auth@1.7.33', '@libsql/kysely-libsql@0.4.1', '@libsql/client@0.18.0'],
  },
  mastra: { fixture: 'mastra', packages: ['@mastra/libsql@1.31.1', '@mastra/core@1.85.0'] },
  payload: PAYLOAD,
  'payload-push': { ...PAYLOAD, env: { PUSH: 'yes' } },
  'payload-transactions': { ...PAYLOAD, env: { TRANSACTIONS: 'yes' } },
  typeorm: { fixture: 'typeorm', packages: ['typeorm@1.1.4', 'libsql@0.5.29'], staysBroken: true, needsOneNode: true },
  sequelize: {
    fixture: 'sequelize',
    packages: ['sequelize@6.37.8', '@libsql/sqlite3@0.3.1', 'sqlite3@6.0.1'],
    staysBroken: true,
  },
  // Astro DB imports esbuild without depending on it.
  'astro-db': { fixture: 'astro-db', packages: ['@astrojs/db@0.21.3', 'astro@7.5.8', 'esbuild@0.28.2'] },
  strapi: { fixture: 'strapi', packages: ['@strapi/strapi@5.61.0', 'better-sqlite3@13.3.0'], isEmbedded: true },
};

const ROOT = resolve('.bench', 'applications');
/** Each phase continues for this many calls after its fault. */
const CALLS = 40;

/** Prints a table of the calls of each application, and resolves with true if all are as the guide says. */
export async function testApplications(pattern: RegExp): Promise<boolean> {
  if (spawnSync('haproxy', ['-v']).status !== 0) {
    throw new UsageError('`haproxy` is not in PATH');
  }
  const tarballs = await pack();
  const server = await install('server', []);
  await npmInstall(server, tarballs);
  const problems: string[] = [];
  for (const [name, application] of Object.entries(APPLICATIONS).filter(([each]) => pattern.test(each))) {
    const { fixture, packages, env = {}, isEmbedded } = application;
    const folder = await install(fixture, packages);
    // `npm install` reports a conflict of optional peers in Strapi's project.
    for (const own of isEmbedded ? ['zlayer-consensus', 'zlayer-sqlite'] : []) {
      cpSync(join(server, 'node_modules', own), join(folder, 'node_modules', own), { recursive: true });
    }
    cpSync(new URL(`fixtures/${fixture}.mjs`, import.meta.url), join(folder, 'application.mjs'));
    cpSync(new URL('fixtures/driver.mjs', import.meta.url), join(folder, 'driver.mjs'));
    for (const place of ['file', 'cluster'] as const) {
      const project: Project = { folder, state: mkdtempSync(join(folder, 'state-')), env };
      const onCluster = () => (isEmbedded ? new Embedded(project) : new Served(project, server));
      const deployment = place === 'file' ? new OnFile(project) : onCluster();
      try {
        const found = report(`${name} on a ${place}`, application, await runScenario(deployment));
        problems.push(...(place === 'cluster' ? found : []));
      } catch (error) {
        console.log(`${name} on a ${place}: ${error}; the logs are in ${project.state}`);
        problems.push(...(place === 'cluster' ? [`${name}: ${error}`] : []));
        continue;
      } finally {
        await deployment.stop();
      }
      rmSync(project.state, { recursive: true });
    }
  }
  console.log(problems.length === 0 ? 'all applications behave as expected' : `FAILED\n${problems.join('\n')}`);
  return problems.length === 0;
}

type Phase = 'first schema' | 'concurrent work' | 'rolling restart' | 'kill -9' | 'afterwards';

interface Outcome {
  readonly phases: ReadonlyMap<Phase, Tally>;
  /** The keys of the documents that are complete in the end. */
  readonly stored: ReadonlySet<string>;
}

async function runScenario(deployment: Deployment): Promise<Outcome> {
  const phases = new Map<Phase, Tally>();
  const during = async (phase: Phase, fault?: () => Promise<void>): Promise<void> => {
    const tally = deployment.startWork();
    const more = async (): Promise<void> => {
      const count = (): number => tally.acknowledged.length + tally.errors.length;
      for (const target = count() + CALLS; count() < target; await sleep(50)) {
        deployment.assertRunning();
      }
    };
    await more();
    if (fault !== undefined) {
      await fault();
      await more();
    }
    await deployment.stopWork();
    phases.set(phase, tally);
  };
  await deployment.deploy(1);
  await during('first schema');
  await deployment.deploy(2);
  await during('concurrent work');
  if (!(deployment instanceof OnFile)) {
    await during('rolling restart', () => deployment.restartAll());
    await during('kill -9', () => deployment.killLeader());
    await during('afterwards');
  }
  return { phases, stored: new Set(await deployment.list()) };
}

/** Prints one line for each phase, and returns those that are worse than expected. */
function report(title: string, application: Application, outcome: Outcome): string[] {
  const { staysBroken, needsOneNode } = application;
  return [...outcome.phases].flatMap(([phase, { acknowledged, errors }]) => {
    const lostCount = acknowledged.filter((key) => !outcome.stored.has(key)).length;
    const line = `${title}, ${phase}: ${acknowledged.length} acknowledged, ${errors.length} failed, ${lostCount} lost`;
    console.log([line, ...[...new Set(errors)].slice(0, 4)].join('\n    '));
    const hasMoved = phase === 'rolling restart' && errors.every((error) => error.includes('its connection closed'));
    const mayFail = phase === 'kill -9' || (hasMoved && needsOneNode) || (phase === 'afterwards' && staysBroken);
    return (errors.length > 0 && !mayFail) || lostCount > 0 ? [line] : [];
  });
}

/** Returns the paths of the tarballs that zlayer-sqlite needs. */
async function pack(): Promise<string[]> {
  const folder = process.env['COMPAT_TARBALLS'] ?? join(ROOT, 'tarballs');
  if (process.env['COMPAT_TARBALLS'] === undefined) {
    rmSync(folder, { recursive: true, force: true });
    await run(['npm', 'run', 'pack', '--', '--to', folder]);
  }
  const names = readdirSync(folder).filter((name) => /^zlayer-(?:consensus|sqlite)-\d/.test(name));
  return names.map((name) => resolve(folder, name));
}

/** Returns the folder of a project with these packages. It keeps them for the next run. */
async function install(name: string, packages: readonly string[]): Promise<string> {
  const cwd = join(ROOT, name);
  const marker = join(cwd, 'installed');
  if (!existsSync(marker) || readFileSync(marker, 'utf8') !== packages.join()) {
    rmSync(cwd, { recursive: true, force: true });
    mkdirSync(cwd, { recursive: true });
    writeFileSync(join(cwd, 'package.json'), '{ "private": true, "type": "module" }');
    await npmInstall(cwd, packages);
    if (existsSync(join(cwd, 'node_modules/sqlite3'))) {
      // Its install script would download from GitHub. An installation of Node.js has the headers.
      const nodedir = join(dirname(process.execPath), '..');
      await run(['npx', 'node-gyp', 'rebuild', `--nodedir=${nodedir}`], { cwd: join(cwd, 'node_modules/sqlite3') });
    }
    writeFileSync(marker, packages.join());
  }
  return cwd;
}

function npmInstall(cwd: string, packages: readonly string[]): Promise<void> {
  return run(['npm', 'install', '--loglevel=error', '--no-audit', '--ignore-scripts', '--save-exact', ...packages], {
    cwd,
  });
}

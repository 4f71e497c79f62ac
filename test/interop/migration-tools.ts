/** The migration tools that docs/guide/sqlite.md names: how each is installed, lays out its files, and is run. */
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Program } from '../../packages/etcd/test/support/cluster.ts';
import { run } from './tools.ts';

export interface Step {
  readonly name: string;
  readonly up: string;
  readonly down: string;
}

type Files = Readonly<Record<string, string>>;

export interface MigrationTool {
  /** Resolves with the command that applies the folder `migrations` to `app.db`, both in the working directory. */
  readonly install: () => Promise<Program>;
  /** The prefix that the tool gives the name of its migration number `count`. */
  readonly versionOf: (count: number) => string;
  /** By their paths in the folder. */
  readonly filesOf: (step: Step) => Files;
  /** By their paths in the working directory. */
  readonly otherFilesOf?: (steps: readonly Step[]) => Files;
  /** True if zlayer-sqlite reads its history, and so needs no baseline. */
  readonly hasKnownHistory?: true;
}

export const TOOLS_ROOT: string = resolve('.bench', 'migration-tools');

const GOOSE_TAGS = 'no_clickhouse,no_libsql,no_mssql,no_mysql,no_postgres,no_vertica,no_ydb,no_azuresql';
/** Version 7 downloads its native engine from outside the registry. Version 6 can run that engine as WebAssembly. */
const NPM_PACKAGES = ['dbmate@2.36.0', 'prisma@6.19.0', '@prisma/adapter-libsql@6.19.0'];
const PRISMA_CONFIG = `import { PrismaLibSQL } from '@prisma/adapter-libsql';
export default {
  experimental: { adapter: true },
  engine: 'js',
  schema: 'schema.prisma',
  adapter: async () => new PrismaLibSQL({ url: 'file:app.db' }),
};`;

const timestamp = (count: number): string => String(20260101120000 + count);
const pair = ({ name, up, down }: Step): Files => ({ [`${name}.up.sql`]: up, [`${name}.down.sql`]: down });
const sections =
  (upMarker: string, downMarker: string) =>
  ({ name, up, down }: Step): Files => ({ [`${name}.sql`]: `-- ${upMarker}\n${up}\n\n-- ${downMarker}\n${down}\n` });

export const MIGRATION_TOOLS: Readonly<Record<string, MigrationTool>> = {
  drizzle: {
    install: async () => [process.execPath, fileURLToPath(new URL('fixtures/drizzle-migrate.mjs', import.meta.url))],
    versionOf: (count) => String(count - 1).padStart(4, '0'),
    filesOf: ({ name, up }) => ({ [`${name}.sql`]: up.replaceAll(';\n', ';--> statement-breakpoint\n') }),
    otherFilesOf(steps) {
      const entries = steps.map(({ name }, idx) => ({ idx, when: 1.7e12 + idx, tag: name, breakpoints: true }));
      return { 'migrations/meta/_journal.json': JSON.stringify({ version: '7', dialect: 'sqlite', entries }) };
    },
    hasKnownHistory: true,
  },
  goose: {
    install: () =>
      fromGo('github.com/pressly/goose/v3/cmd/goose@v3.30.2', GOOSE_TAGS, 'goose -dir migrations sqlite3 app.db up'),
    versionOf: timestamp,
    filesOf: sections('+goose Up', '+goose Down'),
  },
  dbmate: {
    install: () => fromNpm('dbmate --url sqlite:app.db --migrations-dir migrations --no-dump-schema up'),
    versionOf: timestamp,
    filesOf: sections('migrate:up', 'migrate:down'),
  },
  'sql-migrate': {
    install: () => fromGo('github.com/rubenv/sql-migrate/sql-migrate@v1.8.1', '', 'sql-migrate up'),
    versionOf: timestamp,
    filesOf: sections('+migrate Up', '+migrate Down'),
    otherFilesOf: () => ({ 'dbconfig.yml': 'development: { dialect: sqlite3, datasource: app.db, dir: migrations }' }),
  },
  'golang-migrate': {
    install: () =>
      fromGo(
        'github.com/golang-migrate/migrate/v4/cmd/migrate@v4.20.1',
        'sqlite3',
        'migrate -path migrations -database sqlite3://app.db up',
      ),
    versionOf: timestamp,
    filesOf: pair,
  },
  sqlx: {
    install: () => fromCargo('sqlx-cli@0.9.1', 'sqlx migrate run --database-url sqlite:app.db?mode=rwc'),
    versionOf: timestamp,
    filesOf: pair,
  },
  prisma: {
    // The variable keeps Prisma from downloading the native engine, which it does not use here.
    install: async () => [
      'env',
      'PRISMA_SCHEMA_ENGINE_BINARY=/usr/bin/false',
      'CHECKPOINT_DISABLE=1',
      ...(await fromNpm('prisma migrate deploy')),
    ],
    versionOf: timestamp,
    filesOf: ({ name, up }) => ({ [`${name}/migration.sql`]: up }),
    otherFilesOf: () => ({
      'prisma.config.mjs': PRISMA_CONFIG,
      'schema.prisma': 'datasource db {\n  provider = "sqlite"\n  url = "file:app.db"\n}\n',
      'migrations/migration_lock.toml': 'provider = "sqlite"\n',
    }),
    hasKnownHistory: true,
  },
  diesel: {
    install: () =>
      fromCargo('diesel_cli@2.3.14', 'diesel migration run --database-url app.db --migration-dir migrations'),
    versionOf: (count) => `2026-01-01-${120000 + count}-0000`,
    filesOf: ({ name, up, down }) => ({ [`${name}/up.sql`]: up, [`${name}/down.sql`]: down }),
    otherFilesOf: () => ({ 'diesel.toml': '' }),
  },
};

function fromGo(path: string, tags: string, command: string): Promise<Program> {
  return installOnce(`bin/${command}`, ['go', 'install', `-tags=${tags}`, path]);
}

function fromCargo(crate: string, command: string): Promise<Program> {
  const flags = ['--debug', '--locked', '--no-default-features', '--features=sqlite', `--root=${TOOLS_ROOT}`];
  return installOnce(`bin/${command}`, ['cargo', 'install', ...flags, crate]);
}

function fromNpm(command: string): Promise<Program> {
  const flags = ['--loglevel=error', '--no-audit', '--ignore-scripts', `--prefix=${TOOLS_ROOT}`];
  return installOnce(`node_modules/.bin/${command}`, ['npm', 'install', ...flags, ...NPM_PACKAGES]);
}

async function installOnce(command: string, installer: Program): Promise<Program> {
  const [path = '', ...args] = command.split(' ');
  if (!existsSync(join(TOOLS_ROOT, path))) {
    await run(installer, { env: { GOBIN: join(TOOLS_ROOT, 'bin') } });
  }
  return [join(TOOLS_ROOT, path), ...args];
}

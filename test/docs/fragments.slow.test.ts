/**
 * Checks the code blocks that are not whole programs. JavaScript is type-checked in the context that its page describes.
 * Shell commands need servers or take minutes, so their syntax, scripts and flags are checked instead.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { parseSchedule } from '../../tools/simulator/schedule/check-schedule.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { problemsOf } from './compile.ts';
import { readHelpTexts, readServerHelpTexts } from './help.ts';
import { findCodeBlocks, readDocuments, readRepositoryFile } from './markdown.ts';

/** Tests of their own run the programs of these pages. */
const EXECUTED = /\/(frameworks|guide\/sqlite|sqlite-orms)\.md$/;

/** The names that fragments use without declaring them. A fragment's own declarations take precedence. */
const CONTEXT = `
import type * as consensus from 'zlayer-consensus';
import type * as app from 'zlayer-consensus/app';
import type * as sqlite from 'zlayer-sqlite';

type Builder = ReturnType<typeof app.appBuilder<Map<string, number>>>;
declare global {
  const startNode: typeof consensus.startNode;
  const openDatabase: typeof sqlite.openDatabase;
  const command: Builder['command'];
  const node: consensus.ConsensusNode<any, any, any> & { commands: any; queries: any };
  const startTestCluster: (options: { app: any }) => Promise<any>;
  const service: import('zlayer-consensus/network/http').RaftService;
  const server: import('node:http').Server;
  const fastify: import('fastify').FastifyInstance;
  const z: typeof import('zod').z;
  const Cron: typeof import('croner').Cron;
  const token: string, authToken: string, id: number;
  const app: any, body: any, client: any, headers: any, others: any, store: any, defineConfig: any, sendReport: any;
  const myService: any, RESPONSE_ALREADY_SENT: any;
}
`;

const blocks = readDocuments().flatMap(({ path, text }) => findCodeBlocks(text).map((block) => ({ ...block, path })));
const scripts = blocks.flatMap(({ language, code }) => {
  const typed = language === 'console' ? (code.match(/(?<=^\$ ).*\n/gm) ?? []) : [];
  return language === 'sh' ? code : typed;
});
const helps = new Map([...(await readHelpTexts()), ...readServerHelpTexts()]);
const commands = scripts.flatMap((code) => code.replaceAll('\\\n', '').split(/\n|&&|\|/));

test('the JavaScript fragments in the documents compile', () => {
  const fragments = blocks
    .filter(({ language, path }) => language === 'js' && !EXECUTED.test(path))
    // `common-mistakes.slow.test.ts` runs these pairs. Some of the wrong lines do not compile.
    .filter(({ code }) => !code.includes('; // wrong\n'))
    .map(({ path, line, code }) => [`${ROOT}${path.replaceAll('/', '-')}-line-${line}.ts`, code] as const);
  assert.ok(fragments.length > 0);
  const files = new Map([[`${ROOT}context.ts`, CONTEXT], ...fragments]);
  const lenient = { strict: false, noImplicitAny: false, noUnusedLocals: false, noUnusedParameters: false };
  const options = { ...lenient, noPropertyAccessFromIndexSignature: false, isolatedDeclarations: false };
  assert.deepEqual(problemsOf(files, { ...options, exactOptionalPropertyTypes: false }), []);
});

describe('the shell commands in the documents', () => {
  test('are valid bash', () => {
    execFileSync('bash', ['-n'], { input: scripts.join('') });
  });

  test('name only npm scripts and example files that exist', () => {
    const missing = commands.filter((command) => {
      const [, script, workspace] = /npm run ([\w:-]+)(?: -w zlayer-(?:consensus-)?(\w+))?/.exec(command) ?? [];
      const manifest = workspace === undefined ? 'package.json' : `packages/${workspace}/package.json`;
      const files = command.match(/(?<= )(examples|packages)\/[\w./-]+/g) ?? [];
      // `dev` is a script of the created projects.
      const known = [...Object.keys(JSON.parse(readRepositoryFile(manifest)).scripts), 'dev'];
      const lacksScript = script !== undefined && !known.includes(script);
      return lacksScript || !files.every((file) => existsSync(`${ROOT}${file}`));
    });
    assert.deepEqual(missing, []);
  });

  test('pass our programs only commands and flags that their help lists', () => {
    const calls = commands.flatMap(
      (command) => /^\s*(?:npx (?:--no )?(?:-- )?)?(zlayer-\w+ .*)/.exec(command)?.[1] ?? [],
    );
    assert.ok(calls.length > 0);
    const wrong = calls.filter((call) => {
      const flags: readonly string[] | undefined = helpOf(call)?.match(/--[\w-]+/g) ?? undefined;
      return flags === undefined || (call.match(/--[\w-]+/g) ?? []).some((flag) => !flags.includes(flag));
    });
    assert.deepEqual(wrong, []);
  });

  test('that create certificates work', () => {
    const cwd = temporaryDirectory();
    execFileSync('bash', ['-e'], { cwd, stdio: 'pipe', input: scripts.find((code) => code.includes('openssl req')) });
    const certificateOf = (name: string): X509Certificate => new X509Certificate(readFileSync(join(cwd, name)));
    assert.ok(certificateOf('node-1.pem').verify(certificateOf('ca.pem').publicKey));
    assert.match(certificateOf('node-1.pem').subjectAltName ?? '', /URI:zlayer-consensus:\/zlayer\/1/);
  });
});

test('the simulator accepts the schedule that its page shows', () => {
  const shown = blocks.find(({ language, path }) => language === 'json' && path.endsWith('simulator.md'));
  assert.ok(parseSchedule(JSON.parse(shown?.code ?? '').items).length > 0);
});

/** Returns the help of the command that a command line calls, or `undefined` if there is no such command. */
function helpOf(call: string): string | undefined {
  const [program = '', first = '', second] = call.split(' ');
  const command = ['groups', 'timers', 'effects', 'dead-letters'].includes(first) ? `${first} ${second}` : first;
  // zlayer-etcd has one help text for everything.
  return helps.get(command === 'help' || program === 'zlayer-etcd' ? program : `${program} ${command}`);
}

/** A user's project, outside the repository, with the packed packages installed. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import type { TestContext } from 'node:test';
import { stripVTControlCharacters } from 'node:util';
import manifest from '../../package.json' with { type: 'json' };
import { NPM_ELSEWHERE } from '../../tools/shared/npm-elsewhere.ts';
import { findCodeBlocks, readRepositoryFile } from '../docs/markdown.ts';

const RECIPES = findCodeBlocks(readRepositoryFile('docs/guide/frameworks.md'));

const ENVIRONMENT: NodeJS.ProcessEnv = {
  ...NPM_ELSEWHERE,
  PATH: [dirname(process.execPath), process.env['PATH']].join(delimiter),
  NODE_TEST_CONTEXT: undefined,
  NODE_OPTIONS: undefined,
  NODE_COMPILE_CACHE: undefined,
  npm_config_audit: 'false',
  npm_config_fund: 'false',
  npm_config_prefer_offline: 'true',
  npm_config_update_notifier: 'false',
};

const running = new Set<Command>();

export async function killAllCommands(): Promise<void> {
  await Promise.all([...running].map((command) => command.kill()));
}

/** A shell command that runs in its own process group, so that its child processes end with it. */
export class Command {
  /** Resolves with the exit code or the signal, after all output has been read. */
  readonly exit: Promise<number | string>;
  readonly pid: number;
  readonly #text: string;
  readonly #changes = new EventEmitter();
  #output = '';

  constructor(text: string, cwd: string, env: NodeJS.ProcessEnv = {}) {
    const child = spawn('sh', ['-c', `exec env ${text}`], {
      cwd,
      env: { ...ENVIRONMENT, ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
      detached: true,
    });
    assert.ok(child.pid !== undefined, `cannot start ${text}`);
    this.pid = child.pid;
    this.#text = text;
    running.add(this);
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (chunk: string) => {
        this.#output += chunk;
        this.#changes.emit('change');
      });
    }
    this.exit = once(child, 'close').then(([code, signal]) => {
      running.delete(this);
      this.#changes.emit('change');
      return code ?? signal;
    });
  }

  /** Standard output and standard error so far. */
  get output(): string {
    return stripVTControlCharacters(this.#output);
  }

  describe(): string {
    return `${this.#text} printed:\n${this.output}`;
  }

  assertRunning(): void {
    assert.ok(running.has(this), `${this.#text} has exited:\n${this.output}`);
  }

  /** Resolves with the first group of `pattern`, or else its match, once the output contains it. */
  async printed(pattern: RegExp): Promise<string> {
    for (;;) {
      const match = pattern.exec(this.output);
      if (match !== null) {
        return match[1] ?? match[0];
      }
      this.assertRunning();
      await once(this.#changes, 'change');
    }
  }

  /** Resolves with the output. Rejects if the command fails. */
  async succeeded(): Promise<string> {
    assert.equal(await this.exit, 0, `${this.#text} failed:\n${this.output}`);
    return this.output;
  }

  /** Sends SIGKILL to the process group. */
  async kill(): Promise<void> {
    try {
      if (running.has(this)) {
        process.kill(-this.pid, 'SIGKILL');
      }
    } catch (error) {
      // The group may end before its exit is reported.
      assert.equal(Object(error).code, 'ESRCH');
    }
    await this.exit;
  }
}

export class Project {
  readonly folder: string = mkdtempSync(join(tmpdir(), 'zlayer-project-'));
  /** The folder with the packed packages. */
  readonly tarballs: string;
  readonly #commands: Command[] = [];

  /** The project's processes and files are removed when the test ends. */
  constructor(t: TestContext, tarballs: string) {
    this.tarballs = tarballs;
    t.after(async () => {
      if (t.signal.aborted) {
        t.diagnostic(this.#commands.at(-1)?.describe() ?? 'no command has run');
      }
      await Promise.all(this.#commands.map((command) => command.kill()));
      rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  /** Returns the paths of the tarballs of our packages, for a command line. */
  pathsOf(packages: readonly string[]): string {
    return packages.map((name) => join(this.tarballs, `${name}-${manifest.version}.tgz`)).join(' ');
  }

  /** Runs the `npm install` command of a document, with the location of the tarballs filled in. */
  async installAsIn(document: string): Promise<void> {
    const [command] = /^npm install PATH.*/m.exec(readRepositoryFile(document)) ?? [];
    assert.ok(command !== undefined, `${document} has no npm install command`);
    await this.run(command.replaceAll('PATH/TO', this.tarballs));
  }

  read(path: string): string {
    return readFileSync(join(this.folder, path), 'utf8');
  }

  write(path: string, text: string): void {
    mkdirSync(dirname(join(this.folder, path)), { recursive: true });
    writeFileSync(join(this.folder, path), text);
  }

  /** Copies files from the folder `fixtures`. */
  addFixtures(...names: string[]): void {
    for (const name of names) {
      this.write(name, readRepositoryFile(`test/compat/fixtures/${name}`));
    }
  }

  /** Copies the programs of docs/guide/frameworks.md that have these file names. */
  addRecipes(...names: string[]): void {
    for (const name of names) {
      const block = RECIPES.find(({ code }) => code.startsWith(`// ${name}\n`));
      assert.ok(block !== undefined, `the guide has no program ${name}`);
      this.write(name, block.code);
    }
  }

  start(text: string, env: NodeJS.ProcessEnv = {}): Command {
    const command = new Command(text, this.folder, env);
    this.#commands.push(command);
    return command;
  }

  run(text: string, env: NodeJS.ProcessEnv = {}): Promise<string> {
    return this.start(text, env).succeeded();
  }
}

/** Returns the shell command of docs/guide/frameworks.md that contains `words`. */
export function documentedCommand(words: string): string {
  const lines = RECIPES.filter(({ language }) => language === 'sh').flatMap(({ code }) => code.split('\n'));
  const line = lines.find((candidate) => candidate.includes(words));
  assert.ok(line !== undefined, `the guide has no command with ${words}`);
  return line;
}

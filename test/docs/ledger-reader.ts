/** Does what a reader of the guide does in the project of `npm run create -- --tables`, but from the sources and on free ports. */
import assert from 'node:assert/strict';
import { cpSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddressPrefix } from '../compat/programs.ts';
import { type Command, Project } from '../compat/project.ts';
import { withDiff } from '../compat/tutorial.ts';
import { COMPILE_CACHE } from '../support/source-flags.ts';
import { until } from '../support/until.ts';
import { type CodeBlock, fileNameOf, readRepositoryFile } from './markdown.ts';

/** Without the cache, each of the many processes would strip the types of the library again. */
export const FROM_SOURCE: NodeJS.ProcessEnv = {
  NODE_OPTIONS: '--conditions=zlayer-source',
  NODE_COMPILE_CACHE: COMPILE_CACHE,
};
const DEFINE = 'export const app = define(';

export function createProject(t: TestContext): Project {
  const project = new Project(t, '');
  project.write('package.json', '{ "type": "module" }');
  symlinkSync(join(ROOT, 'node_modules'), join(project.folder, 'node_modules'));
  return project;
}

export class LedgerReader {
  readonly project: Project;
  /** The blocks that call the node of server.ts. They are only compiled. */
  readonly calls: string[] = [];
  /** The free ports, without their last digit. */
  readonly #ports: Readonly<Record<string, string | undefined>>;
  #nodes: Command | null = null;
  #output = '';

  static async create(t: TestContext): Promise<LedgerReader> {
    const freeDigits = async (): Promise<string | undefined> => (await freeAddressPrefix()).split(':')[1];
    return new LedgerReader(createProject(t), { '800': await freeDigits(), '900': await freeDigits() });
  }

  private constructor(project: Project, ports: Readonly<Record<string, string | undefined>>) {
    this.project = project;
    this.#ports = ports;
    for (const example of ['starter', 'ledger']) {
      cpSync(join(ROOT, 'examples', example), project.folder, { recursive: true });
    }
    project.write('deployed-app.ts', project.read('app.ts'));
    project.write('environment.ts', this.#localize(readRepositoryFile('examples/starter/environment.ts')));
  }

  /** The latest `npm start`. */
  get nodes(): Command {
    return this.#nodes ?? assert.fail('the nodes have not been started');
  }

  /** Runs the commands, makes the edits, and compares each `text` block with the output of the commands before it. */
  async follow(blocks: readonly CodeBlock[]): Promise<void> {
    for (const { language, code } of blocks) {
      if (language === 'sh') {
        await this.#type(code);
      } else if (language === 'diff') {
        this.project.write('app.ts', withDiff(this.project.read('app.ts'), code));
      } else if (language === 'ts') {
        this.#addCode(code);
      } else {
        assert.equal(language, 'text');
        assert.equal(this.#output.slice(-code.length), code, `${this.#output}\n${this.nodes.describe()}`);
      }
    }
  }

  /** Returns the standard output of a script, with a fixed time in the entries. */
  async run(script: string): Promise<string> {
    this.project.write('steps.sh', this.#localize(script));
    await this.project.run('bash -e steps.sh > output', FROM_SOURCE);
    return this.project.read('output').replaceAll(/"atMs":\d{13}/g, '"atMs":1799436000000');
  }

  async pressCtrlC(): Promise<void> {
    if (this.#nodes !== null) {
      process.kill(-this.#nodes.pid, 'SIGINT');
      await this.#nodes.exit;
      this.#nodes = null;
    }
  }

  /** A page tells its reader to press Ctrl-C before each block that ends with `npm start`. */
  async #type(code: string): Promise<void> {
    const [script = '', command] = code.split(/^(npm start|.*npm run dev)\n$/m);
    if (command === 'npm start') {
      await this.pressCtrlC();
    }
    this.#output = await this.run(script);
    if (command === 'npm start') {
      this.#nodes = this.project.start('node local-cluster.ts', FROM_SOURCE);
      const isRestored = script.includes(' restore ');
      for (const id of isRestored ? [1] : [1, 2, 3]) {
        await this.#nodes.printed(RegExp(`node ${id} serves`));
      }
      // The empty nodes serve only once they are added.
      for (const id of isRestored ? [2, 3] : []) {
        await until(() => fetch(this.#localize(`http://127.0.0.1:900${id}/livez`)).then(Boolean, () => false));
      }
    } else if (command !== undefined) {
      await this.project.start(command.replace('npm run dev', 'node dev.ts dev'), FROM_SOURCE).printed(/serves/);
    }
  }

  #addCode(code: string): void {
    const name = fileNameOf(code);
    const app = this.project.read('app.ts');
    const isQuotation = (app + this.project.read('app.test.ts')).includes(code);
    if (name !== undefined) {
      this.project.write(name, this.#localize(code));
    } else if (!isQuotation && code.includes(DEFINE)) {
      this.project.write('app.ts', app.slice(0, app.indexOf(DEFINE)) + code);
    } else if (!isQuotation) {
      this.calls.push(code);
    }
  }

  /** Only the ports that end in 1 to 4 are free, so `npm run dev` gets those that end in 4. */
  #localize(code: string): string {
    return code
      .replaceAll(/(?<=\b[89]00)0\b/g, '4')
      .replaceAll(/\b[89]00(?=\d\b|\$)/g, (digits) => this.#ports[digits] ?? '')
      .replaceAll('npx --no zlayer-consensus', `node ${join(ROOT, 'packages/cli/src/main.ts')}`)
      .replaceAll('../ledger-old-data', 'old-data');
  }
}

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { problemsOf } from './compile.ts';
import { fileNameOf, findCodeBlocks, readDocuments, readRepositoryFile } from './markdown.ts';

const root = fileURLToPath(new URL('../../', import.meta.url));

/** Its blocks are files that import each other. packages/coordination/test/guide.slow.test.ts compares and runs them. */
const COORDINATION_GUIDE = 'docs/guide/coordination.md';

/** Their blocks are parts of the ledger's project, in which tables.slow.test.ts compiles them. */
const LEDGER_PAGES = /^docs\/guide\/(applications|timers-and-effects|testing|deploying)\.md$/;

/** Every other TypeScript block in the documents, keyed by a virtual file path. Named blocks can import each other. */
const examples = new Map(
  readDocuments()
    .filter(({ path }) => path !== COORDINATION_GUIDE && !LEDGER_PAGES.test(path))
    .flatMap(({ path, text }) =>
      findCodeBlocks(text)
        .filter(({ language }) => language === 'ts')
        .map(({ code, line }) => {
          const name = fileNameOf(code) ?? `${path.replaceAll('/', '-')}-line-${line}.ts`;
          return [`${root}${name}`, code] as const;
        }),
    ),
);

describe('the examples in the documents', () => {
  test('compile strictly, with the public entry points only', () => {
    assert.ok(examples.size > 0);
    // The tests of the recipes import the blocks of their pages.
    const tests = globSync('*.test.ts', { cwd: `${root}examples/recipes` }).map(
      (name) => [`${root}${name}`, readRepositoryFile(`examples/recipes/${name}`)] as const,
    );
    // No page shows this recipe.
    const jobs = [`${root}jobs.ts`, readRepositoryFile('examples/recipes/jobs.ts')] as const;
    // Blocks that import app.ts mean the ledger's, so the tutorial's gets another name.
    const ledger = [`${root}app.ts`, readRepositoryFile('examples/ledger/app.ts')] as const;
    const seats = [`${root}seats.ts`, examples.get(`${root}app.ts`) ?? assert.fail()] as const;
    assert.deepEqual(problemsOf(new Map([...examples, ...tests, jobs, ledger, seats])), []);
  });

  test('of the README compile with the options that it names, and not without them', () => {
    const [, named = ''] = /compile with\s(.+?)\.\n/s.exec(readRepositoryFile('README.md')) ?? [];
    const options: { module: string; types: string[] } = JSON.parse(
      `{ ${[...named.matchAll(/`([^`]+)`/g)].map(([, o]) => o).join()} }`,
    );
    assert.deepEqual(Object.keys(options), ['module', 'types']);
    const programs = new Map([...examples].filter(([name]) => name.startsWith(`${root}README`)));
    assert.deepEqual(problemsOf(programs, { types: options.types }), []);
    // The compiler does not pick up installed `@types` packages by itself.
    assert.match(problemsOf(programs, { types: [] }).join('\n'), /@types\/node/);
  });

  test('are reported if they do not compile', () => {
    const wrong = new Map([
      [`${root}wrong.ts`, "import { noSuchExport } from 'zlayer-consensus/raft';\nnoSuchExport();\n"],
    ]);
    assert.match(problemsOf(wrong).join('\n'), /noSuchExport/);
  });

  test('import the package as its users do', () => {
    for (const [name, code] of examples) {
      for (const [, from] of code.matchAll(/from '([^']+)'/g)) {
        assert.match(
          from ?? '',
          /^(zlayer-[\w-]+(\/|$)|node:|(fastify|zod|croner|cockatiel)$|\.\/([\w-]+\.ts$|tools\/simulator\/))/,
          name,
        );
      }
    }
  });
});

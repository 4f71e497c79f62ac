import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { describe, test } from 'node:test';
import {
  anchorOf,
  findAnchors,
  findCodeBlocks,
  findLinks,
  findSections,
  readDocuments,
  readRepositoryFile,
} from './markdown.ts';

const root = new URL('../../', import.meta.url);

/** Paths of this repository as they are written in prose: `packages/consensus/src/core`, `examples/kv/demo.ts`. */
const PATH_PATTERN = /`((?:src|test|docs|examples|scripts|bench)\/[\w./-]*)`/g;

describe('the documents', () => {
  for (const { path, text } of readDocuments()) {
    test(`${path} has no broken links`, () => {
      const broken = findLinks(text).filter((link) => !leadsSomewhere(path, link));
      assert.deepEqual(broken, []);
    });

    test(`${path} names only files that exist`, () => {
      const named = [...text.matchAll(PATH_PATTERN)].flatMap(([, name]) => name ?? []);
      const missing = named.filter((name) => !existsSync(new URL(name, root)));
      assert.deepEqual(missing, []);
    });

    test(`${path} names the language of every code block`, () => {
      const blocks = findCodeBlocks(text);
      assert.deepEqual(
        blocks.filter(({ language }) => language === ''),
        [],
      );
    });
  }

  test('are all linked from the README or the index of docs/, and the internals from CONTRIBUTING', () => {
    const inIndex = findLinks(readRepositoryFile('docs/README.md')).map((link) => `docs/${link}`);
    const internals = findLinks(readRepositoryFile('CONTRIBUTING.md')).filter((link) => link.includes('/internals/'));
    const links = [...findLinks(readRepositoryFile('README.md')), ...inIndex, ...internals];
    const paths = readDocuments().map(({ path }) => path);
    assert.deepEqual(
      paths.filter((path) => !path.endsWith('README.md') && !links.includes(path)),
      [],
    );
  });
});

describe('the Markdown reader', () => {
  const text =
    '# Title\n\nA [link](a.md#b) and `[code](no.md)`.\n\n## One `two`\n\n```ts\n# no [heading](no.md)\n```\n';

  test('finds links outside of code only', () => {
    assert.deepEqual(findLinks(text), ['a.md#b']);
  });

  test('finds headings, their anchors and their text', () => {
    assert.deepEqual([...findAnchors(text)], ['title', 'one-two']);
    assert.deepEqual(findSections('# A\n## B\nb\n### C\nc\n## D\n', 2), [
      { heading: 'B', text: 'b\n' },
      { heading: 'D', text: '' },
    ]);
  });

  test('derives anchors as GitHub does, which the site relies on', () => {
    assert.equal(anchorOf('4. `kill -9` and NO_LEADER'), '4-kill--9-and-no_leader');
  });

  test('finds code blocks with their language and line', () => {
    assert.deepEqual(findCodeBlocks(text), [{ language: 'ts', code: '# no [heading](no.md)\n', line: 7 }]);
  });

  test('rejects an unclosed code block', () => {
    assert.throws(() => findCodeBlocks('```ts\n'), /line 1 has no end/);
  });
});

function leadsSomewhere(from: string, link: string): boolean {
  if (/^https?:/.test(link)) {
    return true;
  }
  const [target = '', anchor] = link.split('#');
  const url = target === '' ? new URL(from, root) : new URL(target, new URL(from, root));
  if (!existsSync(url)) {
    return false;
  }
  if (anchor === undefined) {
    return true;
  }
  return findAnchors(readRepositoryFile(url.pathname.slice(root.pathname.length))).has(anchor);
}

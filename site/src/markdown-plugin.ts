/** Adapts Markdown that was written for GitHub: links between files, tables, pictures, diagrams and insertions. */
import { relative } from 'node:path';
import { renderMermaidSVG } from 'beautiful-mermaid';
import type { MarkdownEnv, MarkdownRenderer } from 'vitepress';
import { expandInsertions } from './insertions.ts';
import { DOCUMENTS, GENERATED, pageOf, ROOT, targetOf, urlOf } from './pages.ts';

/** What fits into each of that many columns, in a window of 1280 px. A table of still more columns scrolls. */
const CHARACTERS_BY_COLUMN_COUNT = [0, 32, 32, 22, 16, 12];
const CHARACTERS_MIN = 8;
const DESCRIPTION_LENGTH_MIN = 60;

export function repositoryMarkdown(markdown: MarkdownRenderer): void {
  markdown.core.ruler.before('block', 'insertions', (state) => {
    state.src = expandInsertions(state.src);
  });
  markdown.core.ruler.push('repository-links', ({ tokens, env }) => {
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const link = token.attrGet('href');
      const target = link === null ? null : targetOf(fileOf(env), link);
      if (target !== null) {
        token.attrSet('href', `${urlOf(target)}${/#.*/.exec(link ?? '')?.[0] ?? ''}`);
      }
      // Vue would evaluate `{{ }}` in inline code.
      if (token.type === 'code_inline') {
        token.attrSet('v-pre', '');
      }
    }
  });
  markdown.core.ruler.push('table-cells', ({ tokens }) => describeCells(tokens));
  const { fence, image } = markdown.renderer.rules;
  markdown.renderer.rules.image = (tokens, position, ...rest) => {
    const html = image?.(tokens, position, ...rest) ?? '';
    return tokens[position - 1]?.type === 'link_open' ? html : pictureOf(html);
  };
  markdown.renderer.rules.fence = (tokens, position, ...rest) => {
    const token = tokens[position];
    return token?.info.trim() === 'mermaid' ? diagramOf(token.content) : (fence?.(tokens, position, ...rest) ?? '');
  };
}

/** Gives each cell the title of its column and its minimum width, with which style.css lays tables out. */
function describeCells(tokens: ReturnType<MarkdownRenderer['parse']>): void {
  let titles: string[] = [];
  let column = 0;
  for (const [position, token] of tokens.entries()) {
    const text = (tokens[position + 1]?.children ?? [])
      .flatMap(({ type, content }) => (type === 'html_inline' ? [] : content))
      .join('');
    if (token.type === 'thead_open') {
      titles = [];
    } else if (token.type === 'th_open') {
      titles.push(text);
    } else if (token.type === 'tr_open') {
      column = 0;
    } else if (token.type === 'td_open') {
      token.attrSet('data-title', titles[column] ?? '');
      token.attrSet('style', `--min-characters: ${minCharactersOf(text, titles.length)}`);
      // The first column may name a row at length.
      const isDescription = column > 0 && text.length > DESCRIPTION_LENGTH_MIN;
      if (isDescription && titles.length >= CHARACTERS_BY_COLUMN_COUNT.length) {
        token.attrSet('class', 'too-long');
      }
      column += 1;
    }
  }
}

/** A cell has room for its longest word, and a description for several words, but not for more than its share of a row. */
function minCharactersOf(text: string, columnCount: number): number {
  const longestWord = Math.max(...text.split(/[\s<>(),]/).map(({ length }) => length));
  const share = CHARACTERS_BY_COLUMN_COUNT[columnCount] ?? CHARACTERS_MIN;
  return text.length > DESCRIPTION_LENGTH_MIN ? share : Math.min(longestWord, share);
}

/** Returns the file that is being rendered. VitePress passes either its path, or the path of its page. */
function fileOf({ path, realPath }: MarkdownEnv): string {
  const given = relative(ROOT, realPath ?? path).replaceAll('\\', '/');
  if (DOCUMENTS.includes(given) || given.startsWith(`${GENERATED}/`)) {
    return given;
  }
  return DOCUMENTS.find((document) => pageOf(document) === given) ?? `${GENERATED}/${given}`;
}

/** Renders at build time, so that browsers need not load Mermaid. */
function diagramOf(source: string): string {
  const svg = renderMermaidSVG(source, { bg: 'var(--vp-c-bg)', fg: 'var(--vp-c-text-1)', transparent: true });
  // The embedded style sheet loads a font from the internet and applies to the whole page. style.css replaces it.
  return `<figure class="diagram" v-pre>${pictureOf(svg.replace(/<style>.*?<\/style>/s, ''))}</figure>`;
}

/** The theme's `pictures.ts` opens the content of this button. */
function pictureOf(html: string): string {
  return `<button class="picture" type="button" title="Show at full size">${html}</button>`;
}

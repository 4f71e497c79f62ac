/** Adapts Markdown that was written for GitHub: links between files, Mermaid diagrams and insertions. */
import { relative } from 'node:path';
import { renderMermaidSVG } from 'beautiful-mermaid';
import type { MarkdownEnv, MarkdownRenderer } from 'vitepress';
import { expandInsertions } from './insertions.ts';
import { DOCUMENTS, GENERATED, pageOf, ROOT, targetOf, urlOf } from './pages.ts';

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
  const { fence } = markdown.renderer.rules;
  markdown.renderer.rules.fence = (tokens, position, ...rest) => {
    const token = tokens[position];
    return token?.info.trim() === 'mermaid' ? diagramOf(token.content) : (fence?.(tokens, position, ...rest) ?? '');
  };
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
  return `<figure class="diagram" v-pre>${svg.replace(/<style>.*?<\/style>/s, '')}</figure>`;
}

/** Reads the documentation: files, headings, code blocks and links. */
import { globSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import MarkdownIt from 'markdown-it';

export interface Document {
  /** Relative to the repository root. */
  readonly path: string;
  readonly text: string;
}

export interface CodeBlock {
  /** The word after the opening fence, such as `ts`. */
  readonly language: string;
  readonly code: string;
  /** The one-based line number of the opening fence. */
  readonly line: number;
}

export interface Section {
  readonly heading: string;
  /** The text up to the next heading of any level. */
  readonly text: string;
}

const root = new URL('../../', import.meta.url);
const markdown = new MarkdownIt();

export function readRepositoryFile(path: string): string {
  return readFileSync(new URL(path, root), 'utf8');
}

/** Returns the documents in the repository root and in `docs/`, and the READMEs of the examples and the packages. */
export function readDocuments(): readonly Document[] {
  const paths = globSync(['*.md', 'docs/**/*.md', 'examples/README.md', 'packages/*/README.md'], {
    cwd: fileURLToPath(root),
  });
  return paths.toSorted().map((path) => ({ path, text: readRepositoryFile(path) }));
}

/** Throws if a fence is not closed. */
export function findCodeBlocks(text: string): readonly CodeBlock[] {
  const fences = markdown.parse(text, {}).filter(({ type }) => type === 'fence');
  return fences.map(({ info, content, map, markup }) => {
    const [start = 0, end = 0] = map ?? [];
    if (end - start < 2 || text.split('\n')[end - 1]?.trim() !== markup) {
      throw new Error(`the code block at line ${start + 1} has no end`);
    }
    return { language: info.trim(), code: content, line: start + 1 };
  });
}

/** Returns the file name that a program states in its first line, as in `// server.ts`. */
export function fileNameOf(code: string): string | undefined {
  return /^\/\/ ([\w.-]+\.ts)\n/.exec(code)?.[1];
}

/** Returns the sections whose heading has the given level; 2 means `##`. */
export function findSections(text: string, level: number): readonly Section[] {
  const lines = text.split(/(?<=\n)/);
  return findHeadings(text).flatMap(({ tag, heading, line }, position, all) =>
    tag === `h${level}` ? { heading, text: lines.slice(line + 1, all[position + 1]?.line).join('') } : [],
  );
}

/** Returns the targets of all links and images. */
export function findLinks(text: string): readonly string[] {
  const inline = markdown.parse(text, {}).flatMap(({ children }) => children ?? []);
  return inline.flatMap((token) => token.attrGet('href') ?? token.attrGet('src') ?? []).map(String);
}

/** Returns the anchors of all headings, as GitHub derives them. */
export function findAnchors(text: string): ReadonlySet<string> {
  return new Set(findHeadings(text).map(({ heading }) => anchorOf(heading)));
}

/** Returns the anchor of a heading, as GitHub derives it. */
export function anchorOf(heading: string): string {
  const words = heading.replaceAll(/[^\p{Letter}\p{Number}\- _]/gu, '');
  return words.trim().toLowerCase().replaceAll(' ', '-');
}

function findHeadings(text: string): readonly { tag: string; heading: string; line: number }[] {
  return markdown
    .parse(text, {})
    .flatMap(({ type, tag, map }, position, tokens) =>
      type === 'heading_open' ? { tag, heading: tokens[position + 1]?.content ?? '', line: map?.[0] ?? 0 } : [],
    );
}

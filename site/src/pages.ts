/** Maps the files of the repository to the pages of the site. All paths are relative to the repository root. */
import { statSync } from 'node:fs';
import { join, posix } from 'node:path';
import { fileURLToPath } from 'node:url';
import { readDocuments } from '../../test/docs/markdown.ts';

export const ROOT: string = fileURLToPath(new URL('../../', import.meta.url));

/** Where `generate.ts` writes its pages. Git ignores it. */
export const GENERATED = 'site/generated';

/** The help texts of the command lines, as pairs of a name and a text. */
export const HELP_FILE: string = `${GENERATED}/help.json`;

/** The Markdown files that are written by hand and shown on the site. */
export const DOCUMENTS: readonly string[] = readDocuments().map(({ path }) => path.replaceAll('\\', '/'));

/** Returns the path of a Markdown file within the site: `docs/guide/cron.md` becomes `guide/cron.md`. */
export function pageOf(path: string): string {
  return path
    .replace(`${GENERATED}/`, '')
    .replace(/^docs\/README\.md$/, 'contents.md')
    .replace(/^docs\//, '')
    .replace(/README\.md$/, 'index.md');
}

/** Returns the generated Markdown file that shows a source file or lists a folder. */
export function sourcePageOf(path: string): string {
  // Without dots, because VitePress takes a URL with an extension for an asset, and skips hidden files.
  return `${GENERATED}/source/${path.replaceAll('.', '-')}.md`;
}

/** Returns the file or folder that a link in the file `from` leads to; `null` for other sites and local anchors. */
export function targetOf(from: string, link: string): string | null {
  if (/^([a-z]+:|[#/])/.test(link)) {
    return null;
  }
  return posix.join(posix.dirname(from), link.replace(/#.*/, '')).replace(/\/$/, '');
}

/** True if the site shows this Markdown file as a page of its own. */
export function isPage(path: string): boolean {
  return DOCUMENTS.includes(path) || path.startsWith(`${GENERATED}/`);
}

/** Returns the URL of the page that shows a file or folder. */
export function urlOf(path: string): string {
  const page = pageOf(isPage(path) ? path : sourcePageOf(path));
  return `/${page.replace(/(^|\/)index\.md$/, '$1').replace(/\.md$/, '.html')}`;
}

/** @throws Error if nothing exists at `path`. */
export function isFolder(path: string): boolean {
  return statSync(join(ROOT, path)).isDirectory();
}

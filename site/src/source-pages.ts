/** Generates a page for each source file and folder that a document links to, so that the site works offline. */
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { findLinks, readRepositoryFile } from '../../test/docs/markdown.ts';
import { DOCUMENTS, isFolder, isPage, ROOT, sourcePageOf, targetOf, urlOf } from './pages.ts';

const HIDDEN = /^(\.|node_modules$|dist$|data$)|\.(png|token|tgz)$/;

/** @throws Error if a link leads to a file that does not exist. */
export function generateSourcePages(): void {
  const paths = new Set(DOCUMENTS.flatMap(linkedFiles));
  // The loop also visits the paths that it adds.
  for (const path of paths) {
    if (isPage(path)) {
      continue;
    }
    if (!isFolder(path)) {
      write(path, listingOf(path));
      continue;
    }
    const names = readdirSync(join(ROOT, path)).filter((name) => !HIDDEN.test(name));
    write(path, names.map((name) => `- [\`${name}\`](${urlOf(`${path}/${name}`)})`).join('\n'));
    for (const name of names) {
      paths.add(`${path}/${name}`);
    }
  }
}

function linkedFiles(document: string): readonly string[] {
  const targets = findLinks(readRepositoryFile(document)).flatMap((link) => targetOf(document, link) ?? []);
  const missing = targets.filter((path) => !existsSync(join(ROOT, path)));
  if (missing.length > 0) {
    throw new Error(`${document} links to files that do not exist: ${missing.join(', ')}`);
  }
  // Vite bundles the pictures.
  return targets.filter((path) => !/\.(png|svg)$/.test(path));
}

/** Without highlighting, which would slow down the build. A `text` block would be laid out as a program's output. */
function listingOf(path: string): string {
  const fence = '`'.repeat(6);
  return `${fence}txt\n${readRepositoryFile(path).trimEnd()}\n${fence}`;
}

function write(path: string, body: string): void {
  const file = join(ROOT, sourcePageOf(path));
  mkdirSync(dirname(file), { recursive: true });
  const settings = 'search: false\naside: false\nprev: false\nnext: false';
  writeFileSync(file, `---\n${settings}\n---\n\n# ${path}\n\n${body}\n`);
}

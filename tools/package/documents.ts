/** Copies the documentation into the library's package: `documents.ts add` before packing, `documents.ts remove` after. */
import { cpSync, existsSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import manifest from '../../packages/consensus/package.json' with { type: 'json' };

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const DOCUMENTS = ['README.md', 'LICENSE', ...manifest.files.filter((name) => name !== 'dist')];

process.chdir(join(ROOT, 'packages/consensus'));
for (const name of DOCUMENTS) {
  rmSync(name, { recursive: true, force: true });
}
if (process.argv[2] === 'add') {
  for (const name of DOCUMENTS) {
    cpSync(join(ROOT, name), name, { recursive: true });
  }
  for (const path of globSync(['*.md', 'docs/**/*.md'])) {
    writeFileSync(path, withoutBrokenLinks(path, readFileSync(path, 'utf8')));
  }
}

/** Replaces links to files that are not in the package, such as sources, by their text. */
function withoutBrokenLinks(from: string, text: string): string {
  return text.replaceAll(/\[([^\][]+)\]\(([^)#:]+)(#[^)]*)?\)/g, (link, words: string, target: string) =>
    existsSync(join(dirname(from), target)) ? link : words,
  );
}

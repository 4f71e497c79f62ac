/**
 * Lays the documents of the repository beside what the library publishes, as what is installed has to explain itself, and
 * takes them away again: `documents.ts add` before it is packed, `documents.ts remove` after it.
 */
import { cpSync, existsSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import manifest from '../../packages/consensus/package.json' with { type: 'json' };

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
/** About sources and tools that only this repository has, and about other packages. */
const OF_THE_REPOSITORY = [
  ...['ARCHITECTURE.md', 'CHAOS.md', 'FUZZING.md', 'HACKING.md', 'MUTANTS.md', 'SIMULATOR.md'],
  ...['ETCD.md', 'LINEARIZABILITY.md'],
  ...['pictures/chaos-run.png', 'pictures/stale-read.png'],
  ...['pictures/dashboard-failover.png', 'pictures/dashboard-failover-dark.png'],
];
const DOCUMENTS = ['README.md', 'LICENSE', ...manifest.files.filter((name) => name !== 'dist')];

process.chdir(join(ROOT, 'packages/consensus'));
for (const name of DOCUMENTS) {
  rmSync(name, { recursive: true, force: true });
}
if (process.argv[2] === 'add') {
  for (const name of DOCUMENTS) {
    cpSync(join(ROOT, name), name, { recursive: true });
  }
  for (const name of OF_THE_REPOSITORY) {
    rmSync(join('docs', name));
  }
  for (const path of globSync(['*.md', 'docs/*.md'])) {
    writeFileSync(path, withoutLinksOut(path, readFileSync(path, 'utf8')));
  }
}

/** Of a link to what is not published, the words are left; of a picture nothing. */
function withoutLinksOut(from: string, text: string): string {
  const isThere = (target: string): boolean => existsSync(join(dirname(from), target));
  return text
    .replaceAll(/^ *!\[[^\]]*\]\(([^)]+)\)\n\n?/gm, (picture, target: string) => (isThere(target) ? picture : ''))
    .replaceAll(/(?<!!)\[([^\][]+)\]\(([^)#:]+)(#[^)]*)?\)/g, (link, words: string, target: string) =>
      isThere(target) ? link : words,
    );
}

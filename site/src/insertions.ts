/** The content that the site shows in place of a comment such as `<!-- site: errors -->`, which GitHub hides. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DEFAULT_CONFIG } from '../../packages/consensus/src/base/config.ts';
import { ERROR_CODES } from '../../packages/consensus/src/base/errors.ts';
import { HELP_FILE, ROOT } from './pages.ts';

const INSERTIONS: ReadonlyMap<string, string> = new Map([
  ['errors', tableOf('| code | retry |', ERROR_CODES)],
  ['help', readFileSync(join(ROOT, HELP_FILE), 'utf8')],
  ['options', tableOf('| field | default |', DEFAULT_CONFIG)],
  ['playground', '<ClientOnly><Playground /></ClientOnly>'],
]);

/** @throws Error if a comment names an unknown insertion. */
export function expandInsertions(text: string): string {
  return text.replaceAll(/^<!-- site: (.+) -->$/gm, (comment, name: string) => {
    const insertion = INSERTIONS.get(name);
    if (insertion === undefined) {
      throw new Error(`unknown insertion ${comment}; valid names are ${[...INSERTIONS.keys()].join(', ')}`);
    }
    return insertion;
  });
}

/** Each name links to the section that has it as its heading. */
function tableOf(header: string, values: object): string {
  const rows = Object.entries(values).map(
    ([name, value]) => `| [\`${name}\`](#${name.toLowerCase()}) | \`${value}\` |`,
  );
  return [header, '|---|---|', ...rows].join('\n');
}

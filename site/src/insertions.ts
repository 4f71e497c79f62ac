/** The content that the site shows in place of a comment such as `<!-- site: errors -->`, which GitHub hides. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DEFAULT_CONFIG } from '../../packages/consensus/src/base/config.ts';
import { ERROR_CODES } from '../../packages/consensus/src/base/errors.ts';
import { type HelpTexts, helpSections, linkCommands, linkRowsAndSections } from './command-help.ts';
import { HELP_FILE, ROOT, urlOf } from './pages.ts';

const HELP_TEXTS: HelpTexts = new Map(JSON.parse(readFileSync(join(ROOT, HELP_FILE), 'utf8')));
const HELP_URL = urlOf('docs/reference/cli.md');

const INSERTIONS: ReadonlyMap<string, string> = new Map([
  ['errors', tableOf('| code | retry |', ERROR_CODES)],
  ['help', helpSections(HELP_TEXTS)],
  ['options', tableOf('| field | default |', DEFAULT_CONFIG)],
  ['playground', '<ClientOnly><Playground /></ClientOnly>'],
]);

/**
 * Also links the names of commands to their inserted help.
 * @throws Error if a comment names an unknown insertion.
 */
export function expandInsertions(text: string): string {
  const page = /^<!-- site: help -->$/m.test(text) ? linkRowsAndSections(text, HELP_TEXTS) : text;
  return linkCommands(page, HELP_TEXTS, HELP_URL).replaceAll(/^<!-- site: (.+) -->$/gm, (comment, name: string) => {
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

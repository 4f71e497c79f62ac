/** Writes the pages that are derived from the code. It runs before VitePress. */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readHelpTexts, readServerHelpTexts } from '../test/docs/help.ts';
import { generateApiReference } from './src/api-reference.ts';
import { GENERATED, HELP_FILE, ROOT } from './src/pages.ts';
import { generateSourcePages } from './src/source-pages.ts';

rmSync(join(ROOT, GENERATED), { recursive: true, force: true });
generateSourcePages();
await generateApiReference();

const helps = [...(await readHelpTexts()), ...readServerHelpTexts()].map(([name, text]) => {
  const heading = name.includes(' ') ? `### ${name}` : `## Help of ${name}`;
  // Each description gets one line below its flag, which the page wraps. Two columns would be too wide.
  const stacked = text.replaceAll(/\n {12,}/g, ' ').replaceAll(/^( {2}\S.*?) {2,}/gm, '$1\n      ');
  return [heading, '<div class="help">', `\`\`\`text\n${stacked.trimEnd()}\n\`\`\``, '</div>'].join('\n\n');
});
writeFileSync(join(ROOT, HELP_FILE), helps.join('\n\n'));

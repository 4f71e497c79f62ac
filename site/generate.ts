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

writeFileSync(join(ROOT, HELP_FILE), JSON.stringify([...(await readHelpTexts()), ...readServerHelpTexts()]));

/** The last step of `npm run compat`, after all setups have passed. */
import { writeFileSync } from 'node:fs';
import { readRepositoryFile } from '../docs/markdown.ts';
import { PLATFORMS_PAGE, SETUPS, withTable } from './setups.ts';

writeFileSync(new URL(`../../${PLATFORMS_PAGE}`, import.meta.url), withTable(readRepositoryFile(PLATFORMS_PAGE)));
console.log(`${PLATFORMS_PAGE} lists ${SETUPS.length} setups`);

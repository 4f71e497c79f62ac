/** The upgrade from 0.5.0 with imitated rows of Prisma and Drizzle. `npm run interop` repeats it with the real tools. */
import assert from 'node:assert/strict';
import { before, describe, test } from 'node:test';
import { skipUnless } from '../../../test/support/programs.ts';
import { hasCommit } from './support/earlier-release.ts';
import { drizzleRowOf, prismaRowOf } from './support/migrated-file.ts';
import { nameOf, type ToolDumps, textOf, upgrade } from './support/upgrade-notes.ts';
import {
  createNodes,
  createTenants,
  type Deployment,
  type Library,
  loadOldLibrary,
  OLD_COMMIT,
} from './support/upgraded-deployments.ts';

const DUMPS = (['prisma', 'drizzle'] as const).map((tool): ToolDumps => {
  const apply = (step: number): string =>
    textOf(step) + (tool === 'prisma' ? prismaRowOf(nameOf(step), textOf(step)) : drizzleRowOf(textOf(step)));
  return { tool, afterOne: apply(1), afterThree: [1, 2, 3].map(apply).join('') };
});

describe('the upgrade from 0.5.0', { skip: skipUnless(hasCommit(OLD_COMMIT), 'the full git history') }, () => {
  let oldLibrary: Library;
  before(async () => {
    oldLibrary = await loadOldLibrary();
  });

  async function findRemedies(deployment: Deployment, followsSteps: boolean): Promise<Record<string, string>> {
    const remedies = await upgrade(deployment, { oldLibrary, dumps: DUMPS, followsSteps });
    return Object.fromEntries(Object.entries(remedies).filter(([, remedy]) => remedy !== 'nothing'));
  }

  test("the steps lead to a refusal only for tenants that have dropped the other tool's table", async () => {
    assert.deepEqual(await findRemedies(await createTenants(), true), {
      'prisma-complete': 'step 5',
      'prisma-baseline': 'step 5',
      'prisma-dropped-continued': 'rows',
      'prisma-dropped-baseline': 'rows',
      'drizzle-dropped-continued': 'rows',
      'drizzle-dropped-baseline': 'rows',
    });
  });

  test('without the steps, each refusal of a node changes nothing, and its remedy works', async () => {
    assert.deepEqual(await findRemedies(await createNodes(), false), {
      'merged-file': 'by hand',
      'plain-unopened': 'baseline',
      'prisma-unopened': 'baseline',
      'prisma-complete': 'baseline',
      'prisma-baseline': 'baseline',
      'prisma-dropped-continued': 'rows',
      'prisma-dropped-baseline': 'baseline',
      'drizzle-unopened': 'baseline',
      'drizzle-complete': 'baseline',
      'drizzle-dropped-continued': 'rows',
      'drizzle-dropped-baseline': 'baseline',
    });
  });
});

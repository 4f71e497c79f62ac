/** Builds the documentation site, which needs the npm registry, and reads it in Chromium on a desktop and a phone. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import type { BrowserContextOptions, Locator, Page } from 'playwright-core';
import { DEFAULT_CONFIG } from 'zlayer-consensus';
import { ROOT } from '../../tools/package/workspaces.ts';
import { openBrowser } from '../support/browser.ts';

const DIST = join(ROOT, 'site/dist');
const ORIGIN = 'http://localhost';
const DESKTOP: BrowserContextOptions = { viewport: { width: 1280, height: 800 } };
const PHONE: BrowserContextOptions = { viewport: { width: 390, height: 800 }, isMobile: true, hasTouch: true };

const BUILD_TIMEOUT_MS = 900_000;

before(buildSite, { timeout: BUILD_TIMEOUT_MS });

async function buildSite(): Promise<void> {
  const { stdout, stderr } = await promisify(execFile)('npm', ['run', 'docs', '--', 'build'], { cwd: ROOT });
  // npm and esbuild print their warnings from processes of their own, so those do not fail the build.
  assert.doesNotMatch(stdout + stderr, /\bwarn(ing)?\b/i);
}

test('a warning fails a step of the build', async () => {
  const run = (code: string) =>
    promisify(execFile)(process.execPath, ['--import', './site/src/fail-on-warnings.ts', '-e', code], { cwd: ROOT });
  await run('console.log("fine")');
  for (const call of ['console.warn', 'console.error', 'process.emitWarning']) {
    await assert.rejects(run(`${call}("the cause")`), { code: 1, stderr: /the cause/ });
  }
});

test('the types of the configuration lead to their fields and defaults', async (t) => {
  const page = await openPage(t, DESKTOP);
  if (page === null) {
    return;
  }
  await visit(page, 'api/zlayer-consensus.html');
  const entryOf = (name: string): Locator =>
    page.locator(
      `xpath=//h3[starts-with(., "${name} ")]/following-sibling::*[preceding-sibling::h3[1][starts-with(., "${name} ")]]`,
    );
  const linksOf = (name: string): Promise<string[]> => entryOf(name).getByRole('link').allTextContents();
  assert.ok(new Set(await linksOf('PartialConfig')).isSupersetOf(new Set(['ConsensusConfig', 'DEFAULT_CONFIG'])));
  assert.ok(new Set(await linksOf('NodeOptions')).isSupersetOf(new Set(['CommonNodeOptions', 'AppOptions'])));
  assert.ok(new Set(await linksOf('DEFAULT_CONFIG')).isSupersetOf(new Set(Object.keys(DEFAULT_CONFIG))));
  assert.match((await entryOf('DEFAULT_CONFIG').allInnerTexts()).join(), /electionTimeoutMinMs\s+1500/);
  assert.match((await entryOf('HealthCode').allInnerTexts()).join(), /"STATE_DIVERGED"/);
});

test('each page with sections shows its outline, and its tables fit', async (t) => {
  const page = await openPage(t, DESKTOP);
  if (page === null) {
    return;
  }
  for (const path of pagesWith(/<table/).filter((each) => each.startsWith('reference/'))) {
    await visit(page, path);
    await page.locator('.VPDocAsideOutline .outline-link').first().waitFor();
    assert.deepEqual(await overflowing(page.locator('.vp-doc table')), [], path);
  }
});

for (const [device, options] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
  test(`outputs and help texts wrap on a ${device}`, async (t) => {
    const page = await openPage(t, options);
    if (page === null) {
      return;
    }
    for (const path of pagesWith(/class="language-text/)) {
      await visit(page, path);
      assert.deepEqual(await overflowing(page.locator('.language-text pre:not(.drawing)')), [], path);
    }
  });

  test(`pictures and diagrams open at their full size on a ${device}`, async (t) => {
    const page = await openPage(t, options);
    if (page === null) {
      return;
    }
    const press = (target: Locator): Promise<void> => (options.hasTouch ? target.tap() : target.click());
    for (const path of pagesWith(/<img|<figure/)) {
      await visit(page, path);
      for (const picture of await page.locator('.vp-doc :is(img, figure svg)').all()) {
        const fullWidth = await picture.evaluate((each) =>
          Number(each.getAttribute('width') ?? Object(each)['naturalWidth']),
        );
        await press(picture);
        const box = await page.getByRole('dialog').locator('img, svg').boundingBox();
        assert.ok(Math.abs((box?.width ?? 0) - fullWidth) < 1, `${path}: ${box?.width} px instead of ${fullWidth}`);
        await press(page.getByRole('button', { name: 'Close' }));
        await page.getByRole('dialog').waitFor({ state: 'detached' });
      }
    }
  });
}

/** Answers the page's requests from the built files. The test fails on a request to another host, or a script error. */
async function openPage(t: TestContext, options: BrowserContextOptions): Promise<Page | null> {
  const page = await (await openBrowser(t))?.newPage(options);
  const problems: string[] = [];
  page?.on('pageerror', ({ message }) => problems.push(message));
  await page?.route('**', (route) => {
    const { origin, pathname } = new URL(route.request().url());
    if (origin !== ORIGIN) {
      problems.push(`a request to ${origin}`);
      return route.abort();
    }
    return route.fulfill({ path: join(DIST, pathname) });
  });
  t.after(() => assert.deepEqual(problems, []));
  return page ?? null;
}

/** Waits until Vue has taken over the page. */
async function visit(page: Page, path: string): Promise<void> {
  await page.goto(`${ORIGIN}/${path}`);
  await page.waitForFunction('document.querySelector("#app").__vue_app__ !== undefined');
}

function pagesWith(pattern: RegExp): readonly string[] {
  const paths = globSync('**/*.html', { cwd: DIST });
  const found = paths.filter((path) => pattern.test(readFileSync(join(DIST, path), 'utf8')));
  assert.notEqual(found.length, 0);
  return found;
}

/** Returns the beginning of each element that has to be scrolled sideways. */
function overflowing(elements: Locator): Promise<string[]> {
  return elements.evaluateAll((all) =>
    all.filter((each) => each.scrollWidth > each.clientWidth).map((each) => each.textContent.slice(0, 80)),
  );
}

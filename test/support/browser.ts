import { spawnSync } from 'node:child_process';
import type { TestContext } from 'node:test';
import { type Browser, chromium } from 'playwright-core';
import { skipUnless } from './programs.ts';

/** Starts the system's Chromium until the test ends. If it is not installed, skips the test and returns `null`. */
export async function openBrowser(t: TestContext): Promise<Browser | null> {
  const executablePath = spawnSync('which', ['chromium'], { encoding: 'utf8' }).stdout.trim();
  const skip = skipUnless(executablePath !== '', 'the Debian package chromium');
  if (skip) {
    t.skip(skip);
    return null;
  }
  const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking'];
  const browser = await chromium.launch({
    executablePath,
    args: [...args, '--disable-component-update', '--disable-sync'],
  });
  t.after(() => browser.close());
  return browser;
}

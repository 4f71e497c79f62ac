/**
 * Bundles the page, with its style and libraries, into one generated module of the library. `npm ci` and the library's
 * build run this. After changing the page, run `npm run page -w zlayer-consensus-dashboard`.
 */
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

export const TARGET: URL = new URL('../consensus/src/operations/generated/dashboard-page.ts', import.meta.url);

/** The text of the module. */
export async function buildPage(): Promise<string> {
  const entry = fileURLToPath(new URL('src/main.tsx', import.meta.url));
  const { outputFiles } = await build({
    entryPoints: [entry],
    bundle: true,
    minify: true,
    write: false,
    outdir: 'page',
    format: 'iife',
    target: 'es2022',
    charset: 'utf8',
    legalComments: 'inline',
    jsx: 'automatic',
    jsxImportSource: 'preact',
  });
  const textOf = (ending: string): string =>
    (outputFiles.find(({ path }) => path.endsWith(ending))?.text ?? '').replaceAll('</', '<\\/').trim();
  const [script, style] = [textOf('.js'), textOf('.css')];
  const hash = createHash('sha256').update(script).digest('base64');
  // Nothing else may run in the page, and it talks to its own node only.
  const policy = `default-src 'none'; script-src 'sha256-${hash}'; style-src 'unsafe-inline'; connect-src 'self'`;
  const page = [
    '<!doctype html><html lang="en"><meta charset="utf-8"><title>Cluster dashboard</title>',
    '<meta name="viewport" content="width=device-width"><meta name="color-scheme" content="light dark">',
    `<meta http-equiv="Content-Security-Policy" content="${policy}">`,
    `<style>${style}</style><body><div id="app"></div><script>${script}</script></body></html>`,
  ].join('');
  return [
    '/** Made by packages/dashboard/build-page.ts: change the page there. */',
    `export const DASHBOARD_PAGE: string = ${JSON.stringify(page)};`,
    '',
  ].join('\n');
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const text = await buildPage();
  mkdirSync(new URL('.', TARGET), { recursive: true });
  if (readFileSync(TARGET, { encoding: 'utf8', flag: 'a+' }) !== text) {
    writeFileSync(TARGET, text);
  }
}

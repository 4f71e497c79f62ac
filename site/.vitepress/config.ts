import { globSync } from 'node:fs';
import { join } from 'node:path';
import { defineConfig, type Plugin } from 'vitepress';
import { anchorOf } from '../../test/docs/markdown.ts';
import { findBrokenLinks } from '../src/check-links.ts';
import { repositoryMarkdown } from '../src/markdown-plugin.ts';
import { DOCUMENTS, GENERATED, pageOf, ROOT } from '../src/pages.ts';
import { SEARCH } from '../src/search.ts';
import { makeSidebar } from '../src/sidebar.ts';
import { WRAPPED_LINES } from '../src/wrapped-lines.ts';

const SITE = join(ROOT, 'site');
const otherMarkdown = globSync('**/*.md', { cwd: ROOT, exclude: (name) => /(^|\/)(node_modules|dist)$/.test(name) });

/** The oldest browsers that have `:has()`, which style.css uses. Vite's default is older. */
const BROWSERS = ['chrome111', 'edge111', 'firefox121', 'safari16.4'];

/** The pages are outside this folder, so Vite would not find Vue from them. The server's bundle is inside it. */
const VUE = /^vue(?=$|\/)/;
const packagesOfSite: Plugin = {
  name: 'packages-of-site',
  config: (_config, { isSsrBuild }) =>
    isSsrBuild === true
      ? { build: { rollupOptions: { external: [VUE] } } }
      : { resolve: { alias: [{ find: VUE, replacement: join(SITE, 'node_modules/vue') }] } },
};

/**
 * VitePress asks Vite to prebundle its dependencies, which Vite looks for beside the pages, with a warning for each.
 * They are ES modules, and work as they are.
 */
const withoutWarnings: Plugin = {
  name: 'without-warnings',
  enforce: 'post',
  config({ optimizeDeps }) {
    if (optimizeDeps?.include !== undefined) {
      optimizeDeps.include = optimizeDeps.include.filter((name) => !name.startsWith('vitepress > '));
    }
  },
  // VitePress 1 names its search index by URL, where Vite 6 expects an ID.
  resolveId: (id) => (id === '/@localSearchIndex' ? id : null),
};

// biome-ignore lint/style/noDefaultExport: VitePress loads the default export.
export default defineConfig({
  title: 'zlayer-consensus',
  description: 'A Raft library in TypeScript that replicates your application’s state across Node.js processes.',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  srcDir: ROOT,
  srcExclude: otherMarkdown.filter((path) => !DOCUMENTS.includes(path) && !path.startsWith(GENERATED)),
  outDir: join(SITE, 'dist'),
  rewrites: pageOf,
  metaChunk: true,
  // `buildEnd` checks all links. The documents also link to servers on the reader's machine.
  ignoreDeadLinks: 'localhostLinks',
  markdown: {
    config: repositoryMarkdown,
    anchor: { slugify: anchorOf },
    attrs: { disable: true },
    codeTransformers: [WRAPPED_LINES],
  },
  themeConfig: {
    nav: [
      { text: 'Tutorial', link: '/guide/tables.html' },
      { text: 'Contents', link: '/contents.html' },
      { text: 'API', link: '/api/' },
      { text: 'Playground', link: '/guide/playground.html' },
    ],
    sidebar: makeSidebar(),
    outline: [2, 3],
    search: { provider: 'local', options: SEARCH },
  },
  vite: {
    // The playground runs a test harness. These are the only parts of Node.js that it uses.
    define: { 'process.env.TEST_SEED': '1' },
    resolve: { alias: { 'node:assert/strict': join(SITE, 'playground/assert.ts') } },
    // The alias for Vue bypasses its `exports`, so only the JSX runtime that has a folder can be imported.
    esbuild: { jsx: 'automatic', jsxImportSource: 'vue', jsxDev: false },
    plugins: [packagesOfSite, withoutWarnings],
    optimizeDeps: { esbuildOptions: { target: BROWSERS } },
    // The search index and the larger API pages are loaded on demand.
    build: { target: BROWSERS, chunkSizeWarningLimit: 4000 },
  },
  buildEnd({ outDir }) {
    const broken = findBrokenLinks(outDir);
    if (broken.length > 0) {
      throw new Error(`the site has ${broken.length} broken links:\n${broken.join('\n')}`);
    }
  },
});

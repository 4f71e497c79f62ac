/** Derives the sidebar from the links in docs/README.md and the generated API reference. */
import { globSync } from 'node:fs';
import { findLinks, findSections, readRepositoryFile } from '../../test/docs/markdown.ts';
import { DOCUMENTS, GENERATED, ROOT, targetOf, urlOf } from './pages.ts';

export interface SidebarGroup {
  readonly text: string;
  readonly collapsed: boolean;
  readonly items: { readonly text: string; readonly link: string }[];
}

const INDEX = 'docs/README.md';

export function makeSidebar(): SidebarGroup[] {
  const sections = findSections(readRepositoryFile(INDEX), 2).map(({ heading, text }) =>
    groupOf(heading, [...new Set(findLinks(text).flatMap((link) => targetOf(INDEX, link) ?? []))]),
  );
  const modules = globSync(`${GENERATED}/api/**/*.md`, { cwd: ROOT }).filter((path) => !path.endsWith('README.md'));
  const api = groupOf('API', modules);
  api.items.sort((a, b) => a.text.localeCompare(b.text, 'en'));
  const project = DOCUMENTS.filter((path) => !path.includes('/') && path !== 'README.md');
  return [...sections, api, groupOf('Project', project)];
}

/** A collapsed group opens by itself when it contains the current page. */
function groupOf(text: string, paths: readonly string[]): SidebarGroup {
  return { text, collapsed: true, items: paths.map((path) => ({ text: titleOf(path), link: urlOf(path) })) };
}

function titleOf(path: string): string {
  const title = /^# (.+)$/m.exec(readRepositoryFile(path))?.[1];
  if (title === undefined) {
    throw new Error(`${path} has no title; begin it with a heading of level 1`);
  }
  return title.replaceAll(/[`\\]/g, '');
}

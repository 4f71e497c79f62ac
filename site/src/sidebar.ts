/** Derives the sidebar from the links in docs/README.md and CONTRIBUTING.md, and from the generated API reference. */
import { globSync } from 'node:fs';
import { findLinks, findSections, readRepositoryFile } from '../../test/docs/markdown.ts';
import { DOCUMENTS, GENERATED, ROOT, targetOf, urlOf } from './pages.ts';

export interface SidebarItem {
  readonly text: string;
  readonly link?: string;
  /** A collapsed item opens by itself when it contains the current page. */
  readonly collapsed?: boolean;
  readonly items?: SidebarItem[];
}

const INDEX = 'docs/README.md';
const CONTRIBUTING = 'CONTRIBUTING.md';

export function makeSidebar(): SidebarItem[] {
  const sections = findSections(readRepositoryFile(INDEX), 2).map(({ heading, text }, position) => ({
    text: heading,
    collapsed: position > 0,
    items: itemsOfList(INDEX, text),
  }));
  const modules = globSync(`${GENERATED}/api/**/*.md`, { cwd: ROOT })
    .filter((path) => !path.endsWith('README.md'))
    .map(itemOf)
    .sort((a, b) => a.text.localeCompare(b.text, 'en'));
  const internals = findSections(readRepositoryFile(CONTRIBUTING), 2)
    .filter(({ heading }) => heading === 'Internals')
    .flatMap(({ text }) => itemsOfList(CONTRIBUTING, text));
  const project = DOCUMENTS.filter((path) => !path.includes('/') && path !== 'README.md').map((path) =>
    path === CONTRIBUTING ? { ...itemOf(path), collapsed: true, items: internals } : itemOf(path),
  );
  return [
    ...sections,
    { text: 'API', collapsed: true, items: modules },
    { text: 'Project', collapsed: true, items: project },
  ];
}

/** Returns the pages that a Markdown list in the file `from` links to. A nested list goes under the page of its entry. */
function itemsOfList(from: string, list: string): SidebarItem[] {
  return list.split(/^(?=- )/m).flatMap((entry) => {
    const pages = findLinks(entry)
      .flatMap((link) => targetOf(from, link) ?? [])
      .map(itemOf);
    const [parent, ...items] = pages;
    return parent !== undefined && /^ +- /m.test(entry) ? [{ ...parent, items }] : pages;
  });
}

function itemOf(path: string): SidebarItem {
  return { text: titleOf(path), link: urlOf(path) };
}

function titleOf(path: string): string {
  const title = /^# (.+)$/m.exec(readRepositoryFile(path))?.[1];
  if (title === undefined) {
    throw new Error(`${path} has no title; begin it with a heading of level 1`);
  }
  return title.replaceAll(/[`\\]/g, '');
}

/** Checks the links of the built site. VitePress checks that pages exist, but not anchors or the navigation. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const ORIGIN = 'http://site.invalid';

/** Returns one line for each link in the HTML files of `folder` that leads to no file, or to no element of a page. */
export function findBrokenLinks(folder: string): readonly string[] {
  const files = new Set(globSync('**/*', { cwd: folder }).map((path) => `/${path.replaceAll('\\', '/')}`));
  const pages = [...files].filter((path) => path.endsWith('.html')).toSorted();
  const texts = new Map(pages.map((path) => [path, readFileSync(join(folder, path), 'utf8')]));
  const ids = new Map([...texts].map(([path, text]) => [path, new Set(attributesOf(text, 'id'))]));
  const isBroken = ({ origin, pathname, hash }: URL): boolean => {
    const path = decodeURIComponent(pathname).replace(/\/$/, '/index.html');
    const isFound = hash === '' ? files.has(path) : ids.get(path)?.has(decodeURIComponent(hash.slice(1)));
    return origin === ORIGIN && isFound !== true;
  };
  return [...texts].flatMap(([path, text]) =>
    [...new Set(attributesOf(text, 'href'))]
      .filter((link) => isBroken(new URL(link, `${ORIGIN}${path}`)))
      .map((link) => `${path}: ${link}`),
  );
}

function attributesOf(html: string, name: string): readonly string[] {
  return [...html.matchAll(new RegExp(`<\\w[^<>]*? ${name}="([^"]*)"`, 'g'))].flatMap(([, value]) => value ?? []);
}

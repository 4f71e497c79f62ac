/** The secrets and the data that a running example leaves in its folder. They belong in no tarball, project or image. */
import { cpSync } from 'node:fs';
import { basename, matchesGlob } from 'node:path';

/** In the syntax of `.gitignore`. */
export const LOCAL_FILES: readonly string[] = [
  'node_modules/',
  'data/',
  'data-in-memory-*/',
  '.env',
  '/token',
  '/tokens/',
  '*.token',
  '*.key',
  '*.pem',
  '*.log',
  '*.pid',
  '*.backup',
  '*.partial',
];

/** Copies a file or a folder of the repository, without the `LOCAL_FILES` in it. */
export function copyWithoutLocalFiles(from: string, to: string): void {
  // Each example is the root of a project, so the patterns apply at any depth.
  const patterns = LOCAL_FILES.map((pattern) => pattern.replaceAll('/', ''));
  const isLocal = (path: string): boolean => patterns.some((pattern) => matchesGlob(basename(path), pattern));
  cpSync(from, to, { recursive: true, filter: (path) => !isLocal(path) });
}

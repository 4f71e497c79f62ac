/** Patches source files in memory while this process loads them. The files on disk are not modified. */
import { registerHooks } from 'node:module';
import { relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Patch } from './mutant.ts';

/** The source no longer matches the patch. */
export class PatchError extends Error {
  constructor(message: string) {
    super(message);
    this.name = 'PatchError';
  }
}

/**
 * Applies the patches that target this file.
 *
 * @throws PatchError if a search text does not occur exactly once.
 */
export function patchSource(file: string, source: string, patches: readonly Patch[]): string {
  let patched = source;
  for (const patch of patches) {
    if (patch.file === file) {
      patched = applyPatch(patched, patch);
    }
  }
  return patched;
}

function applyPatch(source: string, { file, search, replace }: Patch): string {
  const parts = source.split(search);
  if (parts.length === 2) {
    return parts.join(replace);
  }
  throw new PatchError(
    `${file} must contain this text exactly once, but contains it ${parts.length - 1} times:\n${search}`,
  );
}

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Affects only modules that are loaded afterwards. A patch that does not match makes the import fail. */
export function installPatches(patches: readonly Patch[]): void {
  replaceSources(new Set(patches.map(({ file }) => file)), (file, source) => patchSource(file, source, patches));
}

/** Passes the source of each of these files through `replace` when the file is loaded. */
export function replaceSources(files: ReadonlySet<string>, replace: (file: string, source: string) => string): void {
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context);
      const file = url.startsWith('file:') ? pathInRepository(url) : null;
      if (file === null || !files.has(file)) {
        return loaded;
      }
      const { source } = loaded;
      if (source === undefined || source === null) {
        throw new TypeError(`${url} was loaded without its source`);
      }
      const text = typeof source === 'string' ? source : new TextDecoder().decode(source);
      return { ...loaded, source: replace(file, text) };
    },
  });
}

function pathInRepository(url: string): string {
  return relative(ROOT, fileURLToPath(url)).split(sep).join('/');
}

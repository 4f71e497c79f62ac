/** Preloaded into the process of a test file. The query of its URL holds the patches as JSON. */
import { installPatches } from './install-patches.ts';
import type { Patch } from './mutant.ts';

const patches: readonly Patch[] = JSON.parse(new URL(import.meta.url).searchParams.get('patches') ?? '[]');
installPatches(patches);
// Loaded before any test starts, so that a stale patch or a load error cannot be mistaken for a failed test.
for (const { file } of patches) {
  await import(new URL(`../../${file}`, import.meta.url).href);
}

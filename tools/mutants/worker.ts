/** A worker process that runs seeds on the patched library. Its argument is the patches as JSON. */
import { installPatches } from './install-patches.ts';

installPatches(JSON.parse(process.argv[2] ?? '[]'));
// Imported dynamically, so that the patches are installed first.
await import('../simulator/cli/worker.ts');

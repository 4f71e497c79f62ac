/** The last step of the build: bundles the consensus thread into a string. See src/node/thread/worker-program.ts. */
import { rmSync, writeFileSync } from 'node:fs';
import { buildSync } from 'esbuild';

const TARGET = 'dist/node/thread/worker-program.js';

const { outputFiles } = buildSync({
  entryPoints: ['src/node-thread.ts'],
  conditions: ['zlayer-source'],
  bundle: true,
  platform: 'node',
  target: 'node22',
  format: 'cjs',
  // A worker inherits `--input-type`, so the code must run as a script and as a module.
  banner: { js: '((require) => {' },
  footer: { js: '})(process.getBuiltinModule);\n//# sourceURL=zlayer-sqlite-node-thread.js' },
  supported: { 'dynamic-import': false },
  logLevel: 'error',
  write: false,
});

writeFileSync(TARGET, `export const WORKER_PROGRAM = ${JSON.stringify(outputFiles[0]?.text)};\n`);
rmSync(`${TARGET}.map`);

/**
 * Puts src/remote/limits.c into `dist`, as source and compiled for this machine. Machines that install the package then
 * need no compiler, and a bundler needs no other file.
 */
import { writeFileSync } from 'node:fs';
import { compileExtension, MACHINE } from './src/remote/extension.ts';
import { readSource } from './src/remote/extension-files.ts';

const compiled: Record<string, string> = {};
try {
  compiled[MACHINE] = Buffer.from(compileExtension()).toString('base64');
} catch (error) {
  // Only the option `remote` needs the extension, and it tries again when a node starts.
  console.warn(String(error));
}
writeFileSync(
  new URL('dist/remote/extension-files.js', import.meta.url),
  `export const readSource = () => ${JSON.stringify(readSource())};\n` +
    `export const COMPILED = ${JSON.stringify(compiled)};\n`,
);

/** The extension limits.c. The build replaces this module with one that contains it: see embed-extension.ts. */
import { readFileSync } from 'node:fs';

export function readSource(): string {
  return readFileSync(new URL('limits.c', import.meta.url), 'utf8');
}

/** The compiled extension in base64, by `MACHINE` of extension.ts. */
export const COMPILED: Readonly<Record<string, string>> = {};

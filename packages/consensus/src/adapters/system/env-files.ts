/** Checks the files of Node.js's `--env-file`, whose parser silently loses settings in the forms that editors save. */
import { readFileSync, statSync } from 'node:fs';
import { isDeepStrictEqual, parseArgs, parseEnv } from 'node:util';
import { escapeControls } from '../../base/escape-controls.ts';

const FLAG = { type: 'string', multiple: true } as const;

/**
 * Refuses a file from which Node.js has not read the settings that it has. Without them, a server could open another
 * directory, or need no token.
 * @param args - The flags of Node.js.
 * @throws TypeError that names the file and the cause
 */
export function checkEnvFiles(args: readonly string[] = process.execArgv): void {
  const { values } = parseArgs({ args, options: { 'env-file': FLAG, 'env-file-if-exists': FLAG }, strict: false });
  const paths = [values['env-file'] ?? [], values['env-file-if-exists'] ?? []].flat().map(String);
  // A pipe cannot be read again.
  for (const path of paths.filter((each) => statSync(each, { throwIfNoEntry: false })?.isFile())) {
    const cause = causeOfLoss(readFileSync(path, 'utf8'));
    if (cause !== null) {
      const remedy = 'save it as UTF-8 without a byte order mark, and with LF or CRLF';
      throw new TypeError(`Node.js loses settings of ${escapeControls(path)}, because it ${cause}: ${remedy}`);
    }
  }
}

function causeOfLoss(text: string): string | null {
  const differsFrom = (corrected: string): boolean => !isDeepStrictEqual(parseEnv(corrected), parseEnv(text));
  if (text.includes('\0')) {
    return 'is UTF-16 or binary';
  }
  // Files that were joined have a mark at the start of any line.
  if (differsFrom(text.replace(/^\ufeff/gm, ''))) {
    return 'has a byte order mark';
  }
  return differsFrom(text.replace(/\r+\n?/g, '\n')) ? 'ends lines with CR alone' : null;
}

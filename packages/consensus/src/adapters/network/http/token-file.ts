/** The one reader of token files, and what remains in use of a file that turns invalid. */
import { decodeText } from '../../../base/user-text.ts';
import { readCredentialFile } from './credential-file.ts';

export const TOKEN_LENGTH_MIN = 16;

/** Matches visible ASCII, which a header value requires. */
const VISIBLE = /^[\x21-\x7e]+$/;

/** What is plainly no secret. The patterns are narrow, because a random password may begin with any character. */
const PLACEHOLDERS = [
  /\$\{[A-Z_][A-Z\d_]{2,}\}/,
  /^\$\{[A-Za-z_][\w.]*(:?[-=?+].*)?\}$/,
  /^(\$[A-Z_][A-Z\d_]*|\$\(\w+\)|%[A-Z_][A-Z\d_]*%)$/,
  /^(<[a-z][\w.-]*>|\[[a-z_-]+\]|\$?\{\{[\w.-]+\}\})$/i,
  /^(\W)\1{3,}$/,
];

const TOKEN_FILE_BYTES_MAX = 65_536;

/** Matches the start of a comment in an invalid file, where it may be written as in another language. */
const COMMENT = /#|(?<!\S)(?:\/[/*]|(?:<!)?--|;|rem\s)/i;

/** For each path that this thread has read successfully, the tokens that have not been withdrawn since. */
const known = new Map<string, readonly string[]>();

/** The result of reading a token file again. */
export interface ReloadedTokens {
  /** The file's tokens. If it is invalid, those of its previous tokens that it still lists. */
  readonly listed: readonly string[];
  /** `listed`, or if that is empty, the previous tokens that are not commented out. */
  readonly lastResort: readonly string[];
  /** Why a start would refuse the file, or `null`. */
  readonly error: unknown;
}

/**
 * Returns the tokens of a file that has one on each line. Blank lines are ignored, and so are lines that begin with `#`,
 * which may have any encoding that extends ASCII.
 * @param name - The option or flag that names the file, for the error.
 * @throws Error if the file cannot be read, exceeds 64 KiB, is UTF-16, has any other line, or has no token
 */
export function readTokenFile(name: string, path: string): readonly string[] {
  const { listed, error } = reloadTokenFile(name, path);
  if (error !== null) {
    throw error;
  }
  return listed;
}

/** Like `readTokenFile`, for a running process. An invalid file adds no token, but can still withdraw one. */
export function reloadTokenFile(name: string, path: string): ReloadedTokens {
  const previous = known.get(path);
  let bytes: Buffer = Buffer.alloc(0);
  try {
    // A path that has never named a file may be the token itself.
    bytes = readCredentialFile(previous === undefined ? name : `${name} ${path}`, path, TOKEN_FILE_BYTES_MAX);
    const tokens = parseTokens(`${name} ${path}`, bytes, previous ?? []);
    known.set(path, tokens);
    return { listed: tokens, lastResort: tokens, error: null };
  } catch (error) {
    if (previous === undefined) {
      return { listed: [], lastResort: [], error };
    }
    // Tokens are ASCII, so they can be searched for in bytes that cannot be decoded.
    const ascii = bytes.toString('latin1').replaceAll(/[^\t-~]/g, '');
    const lines = ascii.split(/[\r\n]/);
    const listed = previous.filter((token) => lines.some((line) => isListedIn(line, token)));
    const lastResort = listed.length > 0 ? listed : previous.filter((token) => !ascii.includes(token));
    known.set(path, lastResort);
    return { listed, lastResort, error };
  }
}

function isListedIn(line: string, token: string): boolean {
  return line.includes(token) && !COMMENT.test(line.slice(0, line.indexOf(token)));
}

function parseTokens(name: string, bytes: Uint8Array, previous: readonly string[]): readonly string[] {
  const text = bytes.includes(0) ? decodeText(name, bytes) : new TextDecoder().decode(bytes);
  const lines = text.split(/\r\n?|\n/).map((line) => line.trim());
  const tokens = lines.filter((line) => line !== '' && !line.startsWith('#'));
  if (tokens.length === 0) {
    throw new TypeError(`${name} has no token: write one on a line that does not begin with #, which marks a comment`);
  }
  const removed = previous.filter((token) => !tokens.includes(token));
  for (const token of tokens) {
    // Appending to a file without a final newline joins two tokens into one, which no other process has.
    const isJoined =
      !previous.includes(token) &&
      removed.some((old) => token.startsWith(old) && token.length >= old.length + TOKEN_LENGTH_MIN);
    const rule = isJoined ? 'not continue the previous token: give each token its own line' : brokenRuleOfLine(token);
    if (rule !== null) {
      throw new TypeError(`${name} has an invalid token on line ${lines.indexOf(token) + 1}: it must ${rule}`);
    }
  }
  return tokens;
}

function brokenRuleOfLine(token: string): string | null {
  return VISIBLE.test(token)
    ? brokenRuleOf(token)
    : 'be visible ASCII characters, without spaces; a comment needs its own line, which begins with #';
}

/** Returns what a token must do or be, if it is invalid. The result never contains the token. */
export function brokenRuleOf(token: unknown, lengthMin: number = TOKEN_LENGTH_MIN): string | null {
  if (typeof token !== 'string' || !VISIBLE.test(token)) {
    return 'be one or more visible ASCII characters, without spaces or line ends';
  }
  const unquoted = token.replace(/^(['"])(.*)\1$/, '$2');
  if (PLACEHOLDERS.some((pattern) => pattern.test(unquoted))) {
    return 'be a secret, not a placeholder or an unexpanded variable; create one with "openssl rand -hex 32"';
  }
  const isShort = token.length < lengthMin;
  return isShort ? `have at least ${lengthMin} characters; create one with "openssl rand -hex 32"` : null;
}

/**
 * What the server and the shell must know about SQL before SQLite sees it: where a statement ends, whether it reads,
 * writes or controls a transaction, its parameters, and the names that it mentions.
 */

/** White space or a comment; or, in the group, a string, a quoted name, a parameter, a word or any other character. */
const TOKEN =
  /[ \t\n\v\f\r\ufeff]+|--[^\n]*|\/\*[\s\S]*?(?:\*\/|$)|('[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?|\?\d*|[:@#]?[\w$\u0080-\uffff]+|[\s\S])/g;
const PARAMETER = /^(?:\?|[:@#$].)/;
const QUOTES = /^['"`[]|['"`\]]$/g;
/** The maximum length of a name that is checked. */
const NAME_LENGTH_MAX = 64;
/** Enough tokens to recognize the kind of any statement. */
const HEAD_TOKENS = 8;
/** SQLite's limit on the number of a parameter. */
const PARAMETERS_MAX = 32_766;

const TRIGGER = /^(?:explain (?:query plan )?)?create (?:temp(?:orary)? )?trigger\b/;
const BEGIN = /^begin(?: (deferred|immediate|exclusive))?(?: transaction)?( readonly)?$/;
const END = /^(commit|end|rollback)(?: transaction)?$/;
const FOREIGN_KEYS = /^pragma (?:main \. )?foreign_keys(?: [=(] (?:(on|1|true|yes)|(off|0|false|no))(?: \))?)?$/;
const WRITING_PRAGMA = /^pragma (?:\S+ \. )?(?:(?:user_version|application_id) [=(]|incremental_vacuum)/;
const READ = /^(?:select|values|explain|pragma|savepoint|release|rollback)\b/;
const CHANGE = /^(?:insert|update|delete|replace|with)\b/;
/** Every INSERT, REPLACE, UPDATE and DELETE has one of these reserved words, and no query does. */
const CHANGE_WORD = /^(?:into|update|delete)$/;

/** `change` is INSERT, UPDATE or DELETE, and `write` is any other statement that may write. */
export type Command =
  | { readonly type: 'read' | 'change' | 'write' | 'commit' | 'rollback' }
  | { readonly type: 'begin'; readonly mode: 'read' | 'write' | 'deferred' }
  | { readonly type: 'foreign-keys'; readonly isOn: boolean | null };

export interface ParsedStatement {
  readonly command: Command;
  /** The statement, in which every parameter is a `?`. */
  readonly text: string;
  /** The name of each parameter, in SQLite's numbering; null for a `?` and for an unused number. */
  readonly parameters: readonly (string | null)[];
  /** For each `?` of `text`, its index in `parameters`. */
  readonly slots: readonly number[];
  /** Every word, quoted name and short string, in lower case and without quotes. */
  readonly names: ReadonlySet<string>;
  readonly isExplain: boolean;
  /** True for any form of BEGIN and for SAVEPOINT, with which SQLite would open a transaction if there is none. */
  readonly opensTransaction: boolean;
}

interface Token {
  readonly text: string;
  readonly start: number;
}

function* tokensOf(text: string): Generator<Token, void> {
  for (const { 1: token, index } of text.matchAll(TOKEN)) {
    if (token !== undefined) {
      yield { text: token, start: index };
    }
  }
}

export interface SplitScript {
  readonly statements: readonly string[];
  /** The offset after the last of them. */
  readonly end: number;
  /** The incomplete statement that follows; empty if there are only white space and comments. */
  readonly rest: string;
}

/** Splits a script as `sqlite3_complete` does: a statement ends with a semicolon, and a trigger with `; END;`. */
export function splitScript(script: string): SplitScript {
  const statements: string[] = [];
  let head: string[] = [];
  let [start, end, beforeLast, last] = [0, 0, '', ''];
  for (const token of tokensOf(script)) {
    if (token.text !== ';') {
      start = head.length === 0 ? token.start : start;
      if (head.length < HEAD_TOKENS) {
        head.push(token.text.toLowerCase());
      }
    } else if (head.length > 0 && (!TRIGGER.test(head.join(' ')) || (beforeLast === ';' && /^end$/i.test(last)))) {
      end = token.start + 1;
      statements.push(script.slice(start, end));
      head = [];
    }
    [beforeLast, last] = [last, token.text];
  }
  return { statements, end, rest: head.length === 0 ? '' : script.slice(start) };
}

/** @throws RangeError for a parameter number that SQLite does not allow */
export function parseStatement(original: string): ParsedStatement {
  const head: string[] = [];
  const names = new Set<string>();
  const parameters = new Parameters();
  let [text, copied, hasChangeWord] = ['', 0, false];
  for (const token of tokensOf(original)) {
    const word = token.text.length <= NAME_LENGTH_MAX ? token.text.toLowerCase() : '';
    const name = word.replace(QUOTES, '');
    if (PARAMETER.test(token.text)) {
      parameters.add(token.text);
      // The space keeps a following digit from becoming the number of the parameter.
      text += `${original.slice(copied, token.start)}? `;
      copied = token.start + token.text.length;
    }
    if (word !== ';' && head.length < HEAD_TOKENS) {
      head.push(name);
    }
    hasChangeWord ||= CHANGE_WORD.test(word);
    names.add(name);
  }
  return {
    command: hasChangeWord && CHANGE.test(head[0] ?? '') ? { type: 'change' } : commandOf(head.join(' ')),
    text: text + original.slice(copied),
    parameters: parameters.names,
    slots: parameters.slots,
    names,
    isExplain: head[0] === 'explain',
    opensTransaction: head[0] === 'begin' || head[0] === 'savepoint',
  };
}

/** The text of a query, preceded by a common table expression. Any other statement is returned as it is. */
export function withTable(text: string, table: string): string {
  const [first, second] = tokensOf(text);
  const keyword = first?.text.toLowerCase();
  if (keyword === 'select') {
    return `WITH ${table} ${text.slice(first?.start)}`;
  }
  const last = second?.text.toLowerCase() === 'recursive' ? second : first;
  if (keyword !== 'with' || last === undefined) {
    return text;
  }
  const end = last.start + last.text.length;
  return `${text.slice(0, end)} ${table},${text.slice(end)}`;
}

/** The first of the package's own tables that a statement mentions. SQLite also accepts a string as a name. */
export function findOwnTable({ names }: ParsedStatement): string | undefined {
  return [...names].find((name) => /^zlayer_\w+$/.test(name));
}

function commandOf(head: string): Command {
  const [begin, lock = 'deferred', readOnly] = BEGIN.exec(head) ?? [];
  if (begin !== undefined) {
    const mode = lock === 'deferred' ? 'deferred' : 'write';
    return { type: 'begin', mode: readOnly === undefined ? mode : 'read' };
  }
  const [, end] = END.exec(head) ?? [];
  if (end !== undefined) {
    return { type: end === 'rollback' ? 'rollback' : 'commit' };
  }
  const [pragma, on, off] = FOREIGN_KEYS.exec(head) ?? [];
  if (pragma !== undefined) {
    return { type: 'foreign-keys', isOn: (on ?? off) === undefined ? null : on !== undefined };
  }
  const isRead = (READ.test(head) && !WRITING_PRAGMA.test(head)) || head.startsWith('with ');
  return { type: isRead ? 'read' : 'write' };
}

/** Numbers parameters as SQLite does: https://sqlite.org/lang_expr.html#parameters */
class Parameters {
  readonly names: (string | null)[] = [];
  readonly slots: number[] = [];
  readonly #indexes = new Map<string, number>();

  add(name: string): void {
    const isNumbered = name !== '?' && name.startsWith('?');
    const index = isNumbered ? Number(name.slice(1)) - 1 : (this.#indexes.get(name) ?? this.names.length);
    if (index < 0 || index >= PARAMETERS_MAX) {
      throw new RangeError(`the number of a parameter must be between 1 and ${PARAMETERS_MAX}`);
    }
    while (this.names.length <= index) {
      this.names.push(null);
    }
    if (name !== '?') {
      this.names[index] ??= name;
      this.#indexes.set(name, index);
    }
    this.slots.push(index);
  }
}

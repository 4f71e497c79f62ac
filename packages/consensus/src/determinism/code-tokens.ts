/** Splits the text of a JavaScript function into tokens, so that its code can be told from its comments and literals. */

/** Stands for a string, a regular expression, or the end of a template. */
const LITERAL = '""';

const SPACE_OR_COMMENT = /\s+|\/\/.*|\/\*[\s\S]*?\*\//y;
const WORD = /#?[\p{ID_Continue}$]+/uy;
const STRING = /'[^'\\]*(?:\\[\s\S][^'\\]*)*'|"[^"\\]*(?:\\[\s\S][^"\\]*)*"/y;
const REGULAR_EXPRESSION = /\/(?:[^/\\[\n]|\\.|\[(?:[^\]\\\n]|\\.)*\])+\/\w*/y;
/** The text of a template, from its start or the end of a substitution, up to its end or the next substitution. */
const TEMPLATE_TEXT = /[`}](?:[^`\\$]|\\[\s\S]|\$(?!\{))*(?:`|\$\{)/y;
const PUNCTUATOR = /\.\.\.|\?\.(?!\d)|\+\+|--|[\s\S]/y;

const BEFORE_EXPRESSION = /^(?:await|case|delete|do|else|in|instanceof|new|of|return|throw|typeof|void|yield)$/;
const BEFORE_CONDITION = /^(?:await|for|if|while)$/;
const END_OF_OPERAND = /[\p{ID_Continue}$"\])]$|^\+\+$|^--$/u;

/**
 * Returns the words and punctuators of `text`, which must be valid JavaScript. A literal other than a number becomes
 * `LITERAL`. The code in the substitutions of a template is included.
 */
export function tokensOf(text: string): string[] {
  const tokens: string[] = [];
  /** The open brackets. `condition` is the parenthesis after a keyword such as `if`. */
  const open: ('bracket' | 'condition' | 'substitution')[] = [];
  let position = 0;
  let mayBeRegularExpression = true;
  const take = (pattern: RegExp): string | undefined => {
    pattern.lastIndex = position;
    const found = pattern.exec(text)?.[0];
    position += found?.length ?? 0;
    return found;
  };
  const takeToken = (): string => {
    const continuesTemplate = text[position] === '}' && open.at(-1) === 'substitution';
    const template = text[position] === '`' || continuesTemplate ? take(TEMPLATE_TEXT) : undefined;
    if (template !== undefined) {
      open.length -= continuesTemplate ? 1 : 0;
      return template.endsWith('`') ? LITERAL : '${';
    }
    const literal = take(STRING) ?? (mayBeRegularExpression ? take(REGULAR_EXPRESSION) : undefined);
    return literal === undefined ? (take(WORD) ?? take(PUNCTUATOR) ?? '') : LITERAL;
  };
  while (position < text.length) {
    const skipped = take(SPACE_OR_COMMENT);
    if (skipped !== undefined) {
      continue;
    }
    const token = takeToken();
    const closed = token === ')' || token === '}' ? open.pop() : undefined;
    if (token === '${') {
      open.push('substitution');
    } else if (token === '(' || token === '{') {
      open.push(token === '(' && isKeyword(tokens, tokens.length - 1, BEFORE_CONDITION) ? 'condition' : 'bracket');
    }
    tokens.push(token);
    mayBeRegularExpression =
      closed === 'condition' || !END_OF_OPERAND.test(token) || isKeyword(tokens, tokens.length - 1, BEFORE_EXPRESSION);
  }
  return tokens;
}

/** True if the token at `position` is the name of a property, as in `a.name`. */
export function isMember(tokens: readonly string[], position: number): boolean {
  return tokens[position - 1] === '.' || tokens[position - 1] === '?.';
}

function isKeyword(tokens: readonly string[], position: number, keywords: RegExp): boolean {
  return keywords.test(tokens[position] ?? '') && !isMember(tokens, position);
}

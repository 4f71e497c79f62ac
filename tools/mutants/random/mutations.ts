/** Lists the mechanical changes that can be made to a source file. */
import ts from 'typescript';

/** The characters from `start` up to, but not including, `end`. */
export interface Span {
  readonly start: number;
  readonly end: number;
}

/** The replacement of a span of a file. */
export interface Mutation extends Span {
  /** The path from the root of the repository. */
  readonly file: string;
  readonly line: number;
  readonly operator: string;
  readonly replacement: string;
  /** The code that must run for the mutation to have an effect. For a deleted guard, that is the guard's body. */
  readonly trigger: Span & { readonly isStatement: boolean };
}

// Messages, logging, events, metrics, assertions and the validation of options are not mutated.
const IGNORED_FILE = /\/(options|invariants)\.ts$/;
const IGNORED_CALL = /(^|[.#])(logger|events|observer|metrics)\??\.|(^|[.#])(invariant|assertNever|warn|emitWarning)$/;
const IGNORED_FUNCTION = /^#?(describe|format|explain|warn|metrics|validate\w*(Options|Config))|(Message|Text)Of$/;

const OTHER_BOUNDARY = new Map(Object.entries({ '<': '<=', '<=': '<', '>': '>=', '>=': '>' }));
const OTHER_EXTREME = new Map(Object.entries({ 'Math.min': 'Math.max', 'Math.max': 'Math.min' }));

type Change = readonly [operator: string, replacement: string];

export function mutationsIn(file: string, text: string): readonly Mutation[] {
  if (IGNORED_FILE.test(file)) {
    return [];
  }
  const source = ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true);
  const mutations: Mutation[] = [];
  const visit = (node: ts.Node): void => {
    if (isIgnored(node)) {
      return;
    }
    for (const [operator, replacement] of changesOf(node)) {
      const line = source.getLineAndCharacterOfPosition(node.getStart()).line + 1;
      const triggerNode = ts.isIfStatement(node) ? node.thenStatement : node;
      const trigger = { ...spanOf(triggerNode), isStatement: !ts.isExpression(triggerNode) };
      mutations.push({ file, ...spanOf(node), line, operator, replacement, trigger });
    }
    ts.forEachChild(node, visit);
  };
  ts.forEachChild(source, visit);
  return mutations;
}

/** Returns the text of the file with the mutation. */
export function mutate(text: string, { start, end, replacement }: Mutation): string {
  return text.slice(0, start) + replacement + text.slice(end);
}

function spanOf(node: ts.Node): Span {
  return { start: node.getStart(), end: node.end };
}

function* changesOf(node: ts.Node): Generator<Change, void> {
  if (ts.isBinaryExpression(node)) {
    yield* changesOfBinary(node);
  }
  if (isCondition(node)) {
    yield ['negate', `!(${node.getText()})`];
  }
  if (isGuard(node)) {
    yield ['delete-guard', ';'];
  }
  if (ts.isExpressionStatement(node)) {
    yield ['delete-statement', ';'];
  }
  const extreme = ts.isPropertyAccessExpression(node) ? OTHER_EXTREME.get(node.getText()) : undefined;
  if (extreme !== undefined) {
    yield ['min-max', extreme];
  }
  if (ts.isAwaitExpression(node) && ts.isExpressionStatement(node.parent)) {
    yield ['drop-await', `void (${node.expression.getText()})`];
  }
}

function* changesOfBinary({ left, operatorToken, right }: ts.BinaryExpression): Generator<Change, void> {
  const operator = operatorToken.getText();
  if (operator === '&&' || operator === '||') {
    yield ['drop-operand', left.getText()];
    yield ['drop-operand', right.getText()];
  }
  const boundary = OTHER_BOUNDARY.get(operator);
  if (boundary !== undefined) {
    yield ['boundary', `${left.getText()} ${boundary} ${right.getText()}`];
  }
  if ((operator === '+' || operator === '-') && right.getText() === '1') {
    yield ['drop-one', left.getText()];
  }
}

function isCondition(node: ts.Node): boolean {
  const { parent } = node;
  if (ts.isIfStatement(parent)) {
    return parent.expression === node;
  }
  return ts.isConditionalExpression(parent) && parent.condition === node;
}

/** A guard is an `if` without `else` that ends by leaving its function or its iteration. */
function isGuard(node: ts.Node): boolean {
  if (!ts.isIfStatement(node) || node.elseStatement !== undefined) {
    return false;
  }
  const last = ts.isBlock(node.thenStatement) ? node.thenStatement.statements.at(-1) : node.thenStatement;
  const exits = [ts.isReturnStatement, ts.isThrowStatement, ts.isContinueStatement, ts.isBreakStatement];
  return last !== undefined && exits.some((isExit) => isExit(last));
}

/** Also true for a branch that contains nothing but ignored calls. */
function isIgnored(node: ts.Node): boolean {
  if (ts.isExpressionStatement(node)) {
    return isIgnoredCall(node.expression);
  }
  if (ts.isBlock(node)) {
    return node.statements.length > 0 && node.statements.every(isIgnored);
  }
  if (ts.isIfStatement(node)) {
    return isIgnored(node.thenStatement) && (node.elseStatement === undefined || isIgnored(node.elseStatement));
  }
  if (ts.isNewExpression(node)) {
    return node.expression.getText().endsWith('Error');
  }
  if (ts.isFunctionLike(node)) {
    return IGNORED_FUNCTION.test(node.name?.getText() ?? '');
  }
  return ts.isTemplateExpression(node) || ts.isTypeNode(node) || isIgnoredCall(node);
}

function isIgnoredCall(node: ts.Node): boolean {
  return ts.isCallExpression(node) && IGNORED_CALL.test(node.expression.getText());
}

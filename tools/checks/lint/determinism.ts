/**
 * Bans real time and randomness where they would break deterministic replay. The simulator runs the whole library from
 * one seed, so only the `system` folders may use the machine's clock, timers and random source. The core is a
 * synchronous function, so it may not use promises or I/O either.
 */

import { globSync, readFileSync } from 'node:fs';
import ts from 'typescript';

export interface Violation {
  readonly path: string;
  readonly line: number;
  readonly message: string;
}

/** Returns the sorted paths of the TypeScript files in these folders, with forward slashes, excluding fixtures. */
export function listSourceFiles(folders: readonly string[]): readonly string[] {
  return globSync(folders.map((folder) => `${folder}/**/*.ts`))
    .map((path) => path.replaceAll('\\', '/'))
    .filter((path) => !path.split('/').includes('fixtures'))
    .sort();
}

/** Parses a file without resolving types. */
export function parseSource(path: string, text: string): ts.SourceFile {
  return ts.createSourceFile(path, text, ts.ScriptTarget.Latest, true);
}

/** Runs a check on each file and prints the violations. Sets the exit code to 1 if there are any. */
export function runCheck(
  paths: readonly string[],
  findViolations: (source: ts.SourceFile) => readonly Violation[],
): void {
  const violations = paths.flatMap((path) => findViolations(parseSource(path, readFileSync(path, 'utf8'))));
  for (const { path, line, message } of violations) {
    console.error(`${path}:${line} ${message}`);
  }
  if (violations.length > 0) {
    process.exitCode = 1;
  }
  console.log(`${paths.length} files, ${violations.length} violations`);
}

/** Returns the 1-based line on which a node starts, excluding its docstring. */
function lineOf(node: ts.Node): number {
  const source = node.getSourceFile();
  return source.getLineAndCharacterOfPosition(node.getStart(source)).line + 1;
}

const timeAdvice = 'use the Clock port, or nowMs in core';
const randomAdvice = 'use the Random port, or a value from the input in core';
const waitAdvice = 'core is synchronous; return an effect and receive the result as an input';
const ioAdvice = 'core performs no I/O; return an effect';

const timerGlobals: ReadonlyMap<string, string> = new Map([
  ['setTimeout', timeAdvice],
  ['setInterval', timeAdvice],
  ['setImmediate', timeAdvice],
  ['performance', timeAdvice],
]);

const coreGlobals: ReadonlyMap<string, string> = new Map([
  ...timerGlobals,
  ['queueMicrotask', waitAdvice],
  ['Promise', waitAdvice],
  ['PromiseLike', waitAdvice],
  ['Date', timeAdvice],
  ['crypto', randomAdvice],
  ['console', ioAdvice],
  ['process', ioAdvice],
  ['fetch', ioAdvice],
]);

/** Members that read the clock, set a timer or draw a random number, as `object.member`. */
const bannedMembers: ReadonlyMap<string, string> = new Map([
  ['Date.now', timeAdvice],
  ['AbortSignal.timeout', timeAdvice],
  ['process.hrtime', timeAdvice],
  ['Math.random', randomAdvice],
]);

/** Functions that return random values. They are matched by name, regardless of the module alias. */
const randomFunctions: ReadonlySet<string> = new Set([
  'randomUUID',
  'randomBytes',
  'randomInt',
  'randomFillSync',
  'randomFill',
  'getRandomValues',
]);

const bannedModules: ReadonlyMap<string, string> = new Map([
  ['timers', timeAdvice],
  ['timers/promises', timeAdvice],
  ['perf_hooks', timeAdvice],
]);

type Zone = 'core' | 'system' | 'source' | 'other';

function zoneOf(pathInRepository: string): Zone {
  // The command-line package never runs in the simulator.
  if (pathInRepository.startsWith('packages/cli/')) {
    return 'other';
  }
  const path = pathInRepository.replace(/^packages\/[^/]+\//, '');
  if (path.startsWith('src/core/')) {
    return 'core';
  }
  if (/^src\/(base\/|adapters\/)?system\//.test(path)) {
    return 'system';
  }
  return /^src\/|^tools\/simulator\/(?!cli\/|main)/.test(path) ? 'source' : 'other';
}

/** Returns every use of a banned name in a file. The file's folder determines which names are banned. */
export function findDeterminismViolations(source: ts.SourceFile): readonly Violation[] {
  const zone = zoneOf(source.fileName);
  const violations: Violation[] = [];
  const visit = (node: ts.Node): void => {
    const message = describeViolation(node, zone);
    if (message !== null) {
      violations.push({ path: source.fileName, line: lineOf(node), message });
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return violations;
}

function describeViolation(node: ts.Node, zone: Zone): string | null {
  const portability = describeUsing(node) ?? describeInstanceOf(node, zone);
  if (portability !== null || zone === 'other' || zone === 'system') {
    return portability;
  }
  return (
    describeImport(node, zone) ??
    describeName(node, zone) ??
    describeMember(node) ??
    (zone === 'core' ? describeWait(node) : describeDate(node))
  );
}

/** Node.js 22 runs the sources by type stripping and does not support `using`. The tests must run there too. */
function describeUsing(node: ts.Node): string | null {
  const isUsing = ts.isVariableDeclarationList(node) && (node.flags & ts.NodeFlags.BlockScoped) >= ts.NodeFlags.Using;
  return isUsing ? '`using` is not supported by Node.js 22; dispose in a finally block' : null;
}

const BUILT_IN_CLASS = /^((Range|Type|Syntax|Aggregate)?Error|Promise|Map|Set|Date|RegExp|Object|\w*Array(Buffer)?)$/;

/** See packages/consensus/src/base/realm.ts. The core sees only values that the library has created. */
function describeInstanceOf(node: ts.Node, zone: Zone): string | null {
  if (!ts.isBinaryExpression(node) || node.operatorToken.kind !== ts.SyntaxKind.InstanceOfKeyword) {
    return null;
  }
  const name = node.right.getText();
  const isLibrary = /^packages\/(?!cli|dashboard)[^/]+\/src\//.test(node.getSourceFile().fileName);
  return isLibrary && zone !== 'core' && BUILT_IN_CLASS.test(name)
    ? `instanceof ${name} fails for values of another realm, as in Jest; use isError or util.types`
    : null;
}

function describeImport(node: ts.Node, zone: Zone): string | null {
  if (ts.isImportSpecifier(node)) {
    const name = (node.propertyName ?? node.name).text;
    return randomFunctions.has(name) ? `${name}: ${randomAdvice}` : null;
  }
  const specifier = moduleSpecifierOf(node);
  if (specifier === null) {
    return null;
  }
  if (zone === 'core' && !specifier.startsWith('.')) {
    return `import of ${specifier}: ${ioAdvice}`;
  }
  const advice = bannedModules.get(specifier.replace(/^node:/, ''));
  return advice === undefined ? null : `import of ${specifier}: ${advice}`;
}

function moduleSpecifierOf(node: ts.Node): string | null {
  if (ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) {
    return node.moduleSpecifier !== undefined && ts.isStringLiteral(node.moduleSpecifier)
      ? node.moduleSpecifier.text
      : null;
  }
  const isDynamicImport = ts.isCallExpression(node) && node.expression.kind === ts.SyntaxKind.ImportKeyword;
  const [specifier] = isDynamicImport ? node.arguments : [];
  return specifier !== undefined && ts.isStringLiteral(specifier) ? specifier.text : null;
}

function describeName(node: ts.Node, zone: Zone): string | null {
  if (!ts.isIdentifier(node) || !isGlobalReference(node)) {
    return null;
  }
  const advice = (zone === 'core' ? coreGlobals : timerGlobals).get(node.text);
  return advice === undefined ? null : `${node.text}: ${advice}`;
}

/** True if the identifier refers to a variable or type, rather than naming a member, key or declaration. */
function isGlobalReference(node: ts.Identifier): boolean {
  const { parent } = node;
  if (ts.isPropertyAccessExpression(parent)) {
    return parent.expression === node || isNamed(parent.expression, 'globalThis');
  }
  if (ts.isQualifiedName(parent)) {
    return parent.left === node;
  }
  const isDeclaredName = 'name' in parent && parent.name === node;
  const isKey = 'propertyName' in parent && parent.propertyName === node;
  return ts.isShorthandPropertyAssignment(parent) || !(isDeclaredName || isKey);
}

function describeMember(node: ts.Node): string | null {
  if (!ts.isPropertyAccessExpression(node)) {
    return null;
  }
  const member = node.name.text;
  if (randomFunctions.has(member)) {
    return `${member}: ${randomAdvice}`;
  }
  const object = ts.isIdentifier(node.expression) ? node.expression.text : lastNameOf(node.expression);
  const name = `${object}.${member}`;
  const advice = bannedMembers.get(name);
  return advice === undefined ? null : `${name}: ${advice}`;
}

/** Returns `Math` for `globalThis.Math`, and an empty string for anything that is not a member of `globalThis`. */
function lastNameOf(node: ts.Expression): string {
  return ts.isPropertyAccessExpression(node) && isNamed(node.expression, 'globalThis') ? node.name.text : '';
}

/** Outside the core, a `Date` may be constructed from an explicit time, but not from the system clock. */
function describeDate(node: ts.Node): string | null {
  const isCall = ts.isCallExpression(node) || ts.isNewExpression(node);
  if (!isCall || !isNamed(node.expression, 'Date')) {
    return null;
  }
  const readsClock = ts.isCallExpression(node) || (node.arguments?.length ?? 0) === 0;
  return readsClock ? `Date without a time: ${timeAdvice}` : null;
}

function describeWait(node: ts.Node): string | null {
  const isWait =
    node.kind === ts.SyntaxKind.AsyncKeyword ||
    ts.isAwaitExpression(node) ||
    (ts.isForOfStatement(node) && node.awaitModifier !== undefined);
  return isWait ? `async or await: ${waitAdvice}` : null;
}

function isNamed(node: ts.Node, name: string): boolean {
  return ts.isIdentifier(node) && node.text === name;
}

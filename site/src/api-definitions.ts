/**
 * Completes the entries of type aliases and constants in the API reference. TypeDoc shows only their declaration, in a
 * code block, which has neither links nor values.
 */
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import {
  Comment,
  type CommentDisplayPart,
  CommentTag,
  type Context,
  DeclarationReflection,
  LiteralType,
  type Reflection,
  ReflectionKind,
  TypeScript as ts,
  UnionType,
  // biome-ignore lint/correctness/noUndeclaredDependencies: the repository root installs it; see .npmrc.
} from 'typedoc';

/** Links each alias and constant to the types that it names. Those without an entry are shown in place. */
export function addDefinitions(context: Context): void {
  const checker = context.programs[0]?.getTypeChecker();
  for (const reflection of declarationsOf(context.project, ReflectionKind.TypeAlias | ReflectionKind.Variable)) {
    const node = context.getSymbolFromReflection(reflection)?.declarations?.find(hasTypeNode)?.type;
    // An alias of an object type has no `type`, but properties like an interface.
    if (checker === undefined || node === undefined || reflection.type === undefined) {
      continue;
    }
    const strings = stringsOf(checker.getTypeFromTypeNode(node));
    if (strings.length > 0 && reflection.type.type !== 'union') {
      reflection.type = new UnionType(strings.map((text) => new LiteralType(text)));
    }
    const links: CommentDisplayPart[] = [];
    const hidden: string[] = [];
    for (const symbol of symbolsIn(node, checker)) {
      const target = context.getReflectionFromSymbol(symbol);
      if (target === undefined) {
        hidden.push(...(symbol.declarations ?? []).filter(isOurType).map(sourceOf));
      } else if (target !== reflection && target.kindOf(ReflectionKind.SomeExport)) {
        links.push(textOf(links.length === 0 ? '\n\nSee ' : ', '), linkTo(target));
      }
    }
    const { summary } = commentOf(reflection);
    if (links.length > 0) {
      summary.push(...links, textOf('.'));
    }
    if (hidden.length > 0) {
      summary.push(textOf('\n\nIt uses these types, which are not exported:\n\n'), blockOf(hidden.join('\n\n')));
    }
  }
}

/** Adds the value of each constant of an entry point, which it imports for that, unless its type shows the value. */
export async function addValues(module: Reflection | undefined, file: string): Promise<void> {
  const constants = module?.isDeclaration() ? module.getChildrenByKind(ReflectionKind.Variable) : [];
  for (const constant of constants) {
    const value: unknown = (await import(pathToFileURL(file).href))[constant.name];
    const isShown = constant.type?.type === 'reflection' || constant.type?.type === 'literal';
    const content = isShown ? [] : describeValue(value, constant);
    if (content.length > 0) {
      commentOf(constant).blockTags.push(new CommentTag('@value', content));
    }
  }
}

/** Turns the name of an export in a docstring, such as `DEFAULT_CONFIG`, into a link to its entry. */
export function linkNames({ project }: Context): void {
  // A name without a capital letter, such as `query`, more often means a field or a method.
  const exports = declarationsOf(project, ReflectionKind.SomeExport).filter(({ name }) => /[A-Z]/.test(name));
  const byCode = Map.groupBy(exports, ({ name }) => `\`${name}\``);
  for (const reflection of Object.values(project.reflections)) {
    const owners = ancestorsOf(reflection);
    const home = packageOf(reflection);
    const link = (part: CommentDisplayPart): CommentDisplayPart => {
      const candidates = part.kind === 'code' ? (byCode.get(part.text) ?? []) : [];
      const target =
        candidates.find(({ parent }) => parent !== undefined && owners.includes(parent)) ??
        candidates.find((candidate) => packageOf(candidate) === home) ??
        candidates.find((candidate) => packageOf(candidate) === 'zlayer-consensus');
      return target === undefined || owners.includes(target) ? part : linkTo(target);
    };
    if (reflection.comment !== undefined) {
      reflection.comment.summary = reflection.comment.summary.map(link);
      for (const tag of reflection.comment.blockTags) {
        tag.content = tag.content.map(link);
      }
    }
  }
}

/** A record becomes a table, whose fields link to their descriptions. An object of methods has nothing to show. */
function describeValue(value: unknown, { type }: DeclarationReflection): CommentDisplayPart[] {
  const print = (part: unknown, breakLength: number): string =>
    typeof part === 'function' ? String(part) : inspect(part, { depth: null, maxArrayLength: null, breakLength });
  if (typeof value !== 'object' || value === null || Symbol.iterator in value) {
    return [blockOf(print(value, 80))];
  }
  if (Object.values(value).every((field) => typeof field === 'function')) {
    return [];
  }
  const rows = Object.entries(value).flatMap(([name, field]) => {
    const description = type?.type === 'reference' ? type.reflection?.getChildByName([name]) : undefined;
    const cell = description === undefined ? codeOf(name) : linkTo(description);
    return [textOf('\n| '), cell, textOf(' | '), codeOf(print(field, Infinity).replaceAll(/\s+/g, ' ')), textOf(' |')];
  });
  return [textOf('| Property | Value |\n|---|---|'), ...rows];
}

/** Returns the members of a union of string literals, and nothing for any other type. */
function stringsOf(type: ts.Type): readonly string[] {
  const members = type.isUnion() ? type.types : [];
  return members.every((member) => member.isStringLiteral()) ? members.map(({ value }) => value) : [];
}

/** Returns the types and values that a type names, in the order of their appearance. */
function symbolsIn(node: ts.Node, checker: ts.TypeChecker, found = new Set<ts.Symbol>()): ReadonlySet<ts.Symbol> {
  const isName = ts.isIdentifier(node) && (ts.isTypeReferenceNode(node.parent) || ts.isTypeQueryNode(node.parent));
  const symbol = isName ? checker.getSymbolAtLocation(node) : undefined;
  if (symbol !== undefined) {
    found.add((symbol.flags & ts.SymbolFlags.Alias) === 0 ? symbol : checker.getAliasedSymbol(symbol));
  }
  node.forEachChild((child) => void symbolsIn(child, checker, found));
  return found;
}

function hasTypeNode(node: ts.Node): node is ts.TypeAliasDeclaration | ts.VariableDeclaration {
  return ts.isTypeAliasDeclaration(node) || ts.isVariableDeclaration(node);
}

function isOurType(node: ts.Node): boolean {
  const isType = ts.isTypeAliasDeclaration(node) || ts.isInterfaceDeclaration(node);
  return isType && !node.getSourceFile().isDeclarationFile;
}

function sourceOf(node: ts.Node): string {
  return node.getText().replace(/^export /, '');
}

function declarationsOf(project: Context['project'], kind: ReflectionKind): readonly DeclarationReflection[] {
  return project
    .getReflectionsByKind(kind)
    .filter((reflection) => reflection instanceof DeclarationReflection)
    .filter((reflection) => !reflection.isReference());
}

/** Includes the reflection itself. */
function ancestorsOf(reflection: Reflection | undefined): readonly Reflection[] {
  return reflection === undefined ? [] : [reflection, ...ancestorsOf(reflection.parent)];
}

function packageOf(reflection: Reflection): string | undefined {
  const module = ancestorsOf(reflection).find((owner) => owner.kindOf(ReflectionKind.Module));
  return module?.name.split('/')[0];
}

function commentOf(reflection: Reflection): Comment {
  reflection.comment ??= new Comment();
  return reflection.comment;
}

function linkTo(target: Reflection): CommentDisplayPart {
  return { kind: 'inline-tag', tag: '@linkcode', text: target.name, target };
}

function textOf(text: string): CommentDisplayPart {
  return { kind: 'text', text };
}

function codeOf(code: string): CommentDisplayPart {
  return { kind: 'code', text: `\`${code}\`` };
}

function blockOf(code: string): CommentDisplayPart {
  return { kind: 'code', text: `\`\`\`ts\n${code}\n\`\`\`` };
}

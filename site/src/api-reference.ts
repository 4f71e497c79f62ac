/** Generates the API reference from the docstrings: one Markdown page per entry point. */
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { fileURLToPath } from 'node:url';
// biome-ignore lint/correctness/noUndeclaredDependencies: the repository root installs it; see .npmrc.
import { Application, Converter, ReflectionKind, TSConfigReader, TypeDocReader } from 'typedoc';
import { readRepositoryFile } from '../../test/docs/markdown.ts';
import { addDefinitions, addValues, linkNames } from './api-definitions.ts';
import { DOCUMENTS, GENERATED, ROOT, urlOf } from './pages.ts';

interface Manifest {
  readonly name: string;
  readonly private?: boolean;
  readonly exports?: Readonly<Record<string, { readonly 'zlayer-source'?: string }>>;
}

/** Uses the options of typedoc.json, and the entry points of all published packages. */
export async function generateApiReference(): Promise<void> {
  const names = new Map(globSync('packages/*/package.json', { cwd: ROOT }).toSorted().flatMap(entryPointsOf));
  const options = {
    options: join(ROOT, 'typedoc.json'),
    name: 'API reference',
    entryPoints: [...names.keys()],
    plugin: [fileURLToPath(import.meta.resolve('typedoc-plugin-markdown'))],
    router: 'module',
    disableSources: true,
    hidePageHeader: true,
    hideBreadcrumbs: true,
    // TypeDoc and VitePress number the anchors of equal names differently.
    useHTMLAnchors: true,
    anchorPrefix: 'api-',
    useCodeBlocks: true,
    expandParameters: true,
    expandObjects: true,
    parametersFormat: 'table',
    interfacePropertiesFormat: 'table',
    classPropertiesFormat: 'table',
    typeAliasPropertiesFormat: 'table',
    typeDeclarationFormat: 'table',
    propertyMembersFormat: 'table',
    tableColumnSettings: { hideInherited: true, hideModifiers: true, hideOverrides: true },
    excludeExternals: true,
    sanitizeComments: true,
    out: join(ROOT, GENERATED, 'api'),
    logLevel: 'Warn' as const,
  };
  const app = await Application.bootstrapWithPlugins(options, [new TypeDocReader(), new TSConfigReader()]);
  app.converter.on(Converter.EVENT_CREATE_DECLARATION, (context, reflection) => {
    if (reflection.kindOf(ReflectionKind.Module)) {
      const file = context.getSymbolFromReflection(reflection)?.valueDeclaration?.getSourceFile().fileName;
      reflection.name = names.get(file ?? '') ?? reflection.name;
    }
  });
  app.converter.on(Converter.EVENT_END, linkNames);
  app.converter.on(Converter.EVENT_END, addDefinitions);
  const project = await app.convert();
  if (project !== undefined) {
    for (const [file, name] of names) {
      await addValues(project.getChildByName([name]), file);
    }
    await app.generateOutputs(project);
  }
  if (project === undefined || app.logger.hasErrors()) {
    throw new Error('TypeDoc could not generate the API reference; see its errors above');
  }
  for (const file of globSync(`${options.out}/**/*.md`)) {
    writeFileSync(file, linkPages(readFileSync(file, 'utf8')));
  }
}

/** Turns the paths of pages into links, except in code blocks. */
function linkPages(markdown: string): string {
  return markdown.replaceAll(/^```.*?^```|\bdocs\/[\w/-]+\.md|\bCHANGELOG\.md/gms, (text) => {
    if (text.startsWith('```')) {
      return text;
    }
    if (!DOCUMENTS.includes(text)) {
      throw new Error(`a docstring names the page ${text}, which does not exist`);
    }
    return `[${text}](${urlOf(text)})`;
  });
}

/** Returns the source file and the import name of each entry point of a package, except `internal`. */
function entryPointsOf(path: string): readonly (readonly [string, string])[] {
  const manifest: Manifest = JSON.parse(readRepositoryFile(path));
  return Object.entries(manifest.exports ?? {}).flatMap(([key, { 'zlayer-source': source }]) =>
    source === undefined || /^\.\/(extension|toolkit|test-support)/.test(key) || manifest.private === true
      ? []
      : [[join(ROOT, path, '..', source), posix.join(manifest.name, key)] as const],
  );
}

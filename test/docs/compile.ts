/** Type-checks examples that exist only in documents. */
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const root = fileURLToPath(new URL('../../', import.meta.url));

/** The files on disk, parsed once for all programs. These differ only in options that do not affect parsing. */
const parsedFiles = new Map<string, ts.SourceFile | undefined>();

/** Compiles the given sources, keyed by path, with this project's options. Returns one line per error. */
export function problemsOf(files: ReadonlyMap<string, string>, own: ts.CompilerOptions = {}): readonly string[] {
  const { config } = ts.readConfigFile(`${root}tsconfig.json`, ts.sys.readFile);
  const parsed = ts.parseJsonConfigFileContent({ ...config, include: [], files: [] }, ts.sys, root);
  const options = { ...parsed.options, ...own };
  const host = ts.createCompilerHost(options);
  const { getSourceFile, fileExists, readFile } = host;
  host.fileExists = (name) => files.has(name) || fileExists(name);
  host.readFile = (name) => files.get(name) ?? readFile(name);
  host.getSourceFile = (name, version, ...rest) => {
    const text = files.get(name);
    if (text !== undefined) {
      return ts.createSourceFile(name, text, version);
    }
    parsedFiles.set(name, parsedFiles.get(name) ?? getSourceFile(name, version, ...rest));
    return parsedFiles.get(name);
  };
  const program = ts.createProgram([...files.keys()], options, host);
  const sources = [...files.keys()].flatMap((name) => program.getSourceFile(name) ?? []);
  const diagnostics = sources.flatMap((source) => [
    ...program.getSyntacticDiagnostics(source),
    ...program.getSemanticDiagnostics(source),
  ]);
  return ts
    .formatDiagnostics(diagnostics, host)
    .split('\n')
    .filter((line) => line !== '');
}

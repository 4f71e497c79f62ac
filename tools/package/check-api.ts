/**
 * Compares the public API with the reports in the `api` folder of each package, and requires a docstring for every
 * export. Run `npm run build` first. With `--update`, it rewrites the reports.
 */
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CompilerState, Extractor, ExtractorConfig, ExtractorLogLevel } from '@microsoft/api-extractor';
import { program } from 'commander';
import { publishedWorkspaces, ROOT } from './workspaces.ts';

/** These entry points serve only the packages of this repository, can change in any release, and have no report. */
const INTERNAL = ['./extension', './toolkit', './test-support', './store'];

const { update = false } = program.option('--update', 'rewrite the reports').parse().opts<{ update?: boolean }>();
const reportTempFolder = mkdtempSync(join(tmpdir(), 'api-'));
const configs = publishedWorkspaces().flatMap(({ folder, manifest }) =>
  Object.entries(manifest.exports ?? {}).flatMap(([subpath, target]) =>
    typeof target === 'string' || INTERNAL.includes(subpath) ? [] : configOf(join(ROOT, folder), subpath, target.types),
  ),
);
const additionalEntryPoints = configs.map(({ mainEntryPointFilePath }) => mainEntryPointFilePath);
const obsolete = new Set(globSync('packages/*/api/*', { cwd: ROOT }).map((path) => join(ROOT, path)));
let compilerState: CompilerState | undefined;
for (const config of configs) {
  // One program serves all entry points, because creating it takes most of the time.
  compilerState ??= CompilerState.create(config, { additionalEntryPoints });
  const { reportFilePath, reportTempFilePath } = config;
  obsolete.delete(reportFilePath);
  const { succeeded } = Extractor.invoke(config, {
    compilerState,
    localBuild: update,
    printApiReportDiff: !update,
    messageCallback: (message) => {
      message.handled = ['console-preamble', 'console-api-report-not-copied'].includes(message.messageId);
    },
  });
  if (!succeeded) {
    fail(`the API differs from ${reportFilePath}: if that is intended, run npm run fix`);
  }
  for (const [, line] of readFileSync(reportTempFilePath, 'utf8').matchAll(/^\/\/ .*\(undocumented\)\n(export .*)/gm)) {
    fail(`no docstring: ${line}`);
  }
}
for (const path of obsolete) {
  fail(`the entry point of ${path} is gone: if that is intended, delete the report`);
}
rmSync(reportTempFolder, { recursive: true });

function fail(message: string): void {
  console.error(message);
  process.exitCode = 1;
}

function configOf(projectFolder: string, subpath: string, types: string): ExtractorConfig {
  const mainEntryPointFilePath = join(projectFolder, types);
  const reportFolder = join(projectFolder, 'api');
  const reportFileName = subpath === '.' ? 'index' : subpath.slice(2).replaceAll('/', '-');
  const compilerOptions = { module: 'nodenext', types: ['node'], skipLibCheck: true };
  const ignore = { default: { logLevel: ExtractorLogLevel.None } };
  mkdirSync(reportFolder, { recursive: true });
  return ExtractorConfig.prepare({
    configObjectFullPath: undefined,
    packageJsonFullPath: join(projectFolder, 'package.json'),
    configObject: {
      projectFolder,
      mainEntryPointFilePath,
      newlineKind: 'lf',
      compiler: { overrideTsconfig: { compilerOptions, files: [mainEntryPointFilePath] } },
      apiReport: { enabled: true, reportFileName, reportFolder, reportTempFolder },
      // TypeDoc checks the docstrings, whose tags differ from those of TSDoc.
      messages: { extractorMessageReporting: ignore, tsdocMessageReporting: ignore },
    },
  });
}

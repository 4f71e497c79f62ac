/** Builds what stands in for the image. Its programs are bundles, which start three times as fast as their sources. */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';

const REPOSITORY = fileURLToPath(new URL('../../..', import.meta.url));

/** By command. `server` is the default command of the image. */
const PROGRAMS = {
  'zlayer-sqlite': 'packages/sqlite/src/cli/main.ts',
  'node-thread': 'packages/sqlite/src/node-thread.ts',
  'zlayer-etcd': 'packages/etcd/src/cli/main.ts',
  'zlayer-consensus': 'packages/cli/src/main.ts',
  server: 'tools/chaos/lifecycle/server-process.ts',
};

/** Node.js writes the compile cache on exit, but not if a signal ends the process. */
const PRELOAD = `setTimeout(require('node:module').flushCompileCache, 3000).unref();`;

/** The `ENV` of the image, which a container mounts at `/opt/image`. */
export const IMAGE_VARIABLES: readonly string[] = [
  'PATH=/opt/node:/usr/bin',
  'NODE_COMPILE_CACHE=/opt/cache',
  'NODE_OPTIONS=--require=/opt/image/preload.cjs',
];

export function buildImage(directory: string): void {
  const outdir = join(directory, 'src/bin');
  const { outputFiles } = buildSync({
    absWorkingDir: REPOSITORY,
    entryPoints: PROGRAMS,
    outdir,
    conditions: ['zlayer-source'],
    external: ['@aws-sdk/*', 'bcrypt', 'lmdb', 'selfsigned'],
    banner: { js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);" },
    bundle: true,
    splitting: true,
    platform: 'node',
    format: 'esm',
    logLevel: 'error',
    write: false,
  });
  mkdirSync(outdir, { recursive: true });
  for (const { path, text } of outputFiles) {
    writeFileSync(path, text.replace('../../node-thread.ts', './node-thread.js'));
  }
  // The programs find these files by relative paths.
  cpSync(join(REPOSITORY, 'packages/etcd/proto'), join(directory, 'proto'), { recursive: true });
  cpSync(join(REPOSITORY, 'packages/cli/package.json'), join(directory, 'src/package.json'));
  writeFileSync(join(directory, 'preload.cjs'), PRELOAD);
}

/** Returns what runs for a command of the image. Its processes are too short-lived to repay optimizing compilers. */
export function resolveCommand([name = 'server', ...args]: readonly string[]): string[] {
  return [
    ...(name in PROGRAMS ? ['node', '--no-opt', '--no-maglev', `/opt/image/src/bin/${name}.js`] : [name]),
    ...args,
  ];
}

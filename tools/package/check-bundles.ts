/** Checks that bundling has not changed what an application sees. Run `npm run build` first. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { buildSync } from 'esbuild';
import { publishedWorkspaces, ROOT } from './workspaces.ts';

const BUNDLED = ['zlayer-consensus', 'zlayer-sqlite', 'zlayer-coordination', 'zlayer-etcd'];

const INVALID_CALL = `import { resolveConfig } from 'zlayer-consensus';
try { resolveConfig({ heartbeatIntervalMs: -1 }); } catch (error) { console.log(error.stack); }`;

await checkClasses();
checkStackTraces();
checkVersionCheck();

/** A second copy of a class would break `instanceof`, and errors and logs show the names of classes. */
async function checkClasses(): Promise<void> {
  const classes = new Map<string, unknown>();
  for (const { manifest } of publishedWorkspaces().filter((each) => BUNDLED.includes(each.manifest.name))) {
    for (const entry of Object.keys(manifest.exports ?? {}).filter((each) => !each.endsWith('.json'))) {
      const specifier = manifest.name + entry.slice(1);
      for (const [name, value] of Object.entries(await import(specifier))) {
        if (typeof value === 'function' && String(value).startsWith('class')) {
          assert.equal(value.name, name, `${specifier} exports ${name} under another class name`);
          assert.equal(classes.get(name) ?? value, value, `${specifier} exports a second copy of ${name}`);
          classes.set(name, value);
        }
      }
    }
  }
  assert.ok(classes.has('Raft'), 'the classes were not found');
}

function checkStackTraces(): void {
  const stackWith = (...flags: string[]): string =>
    execFileSync(process.execPath, [...flags, '--input-type=module', '-e', INVALID_CALL], { encoding: 'utf8' });
  assert.match(stackWith(), /at resolveConfig \(/);
  assert.match(stackWith('--enable-source-maps'), /at resolveConfig \(.*src\/base\/config\.ts:\d+/);
}

/** An application's bundler drops the files that `sideEffects` does not list. */
function checkVersionCheck(): void {
  for (const [name, specifier] of [
    ['startNode', 'zlayer-consensus'],
    ['ConsensusClient', 'zlayer-consensus/client'],
  ]) {
    const stdin = { contents: `export { ${name} } from '${specifier}';`, resolveDir: ROOT };
    const { outputFiles } = buildSync({ stdin, bundle: true, platform: 'node', format: 'esm', write: false });
    assert.ok(outputFiles[0]?.text.includes('needs Node.js'), `a bundle of ${specifier} does not check the version`);
  }
}

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { chmod, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { findCodeBlocks, readRepositoryFile } from '../../../../test/docs/markdown.ts';
import { NPM_ELSEWHERE } from '../../../../tools/shared/npm-elsewhere.ts';
import { compareNodeVersions } from '../../src/index.ts';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
const run = promisify(execFile);

describe('compareNodeVersions', () => {
  const { execPath, version } = process;
  let folder: string;
  let other: string;

  before(async () => {
    folder = await mkdtemp(join(tmpdir(), 'zlayer-versions-'));
    other = await script('other-node', `IS_OTHER=1 exec '${execPath}' "$@"`);
  });
  after(() => rm(folder, { recursive: true }));

  async function script(name: string, command: string): Promise<string> {
    const path = join(folder, name);
    await writeFile(path, `#!/bin/sh\n${command}\n`);
    await chmod(path, 0o755);
    return path;
  }

  const compare = (requests: readonly unknown[], executables = [execPath, other]): Promise<readonly string[]> =>
    compareNodeVersions({ module: new URL('some-apply.ts', import.meta.url), requests, executables });

  test('returns the versions when all results match, even if error messages differ', async () => {
    assert.deepEqual(await compare(['a', 'fails', 'b']), [version, version]);
  });

  test('names the first request with a different result', async () => {
    await assert.rejects(compare(['a', 'differs', 'fails there']), {
      message: `request 2, 'differs', returns 0 on Node.js ${version} and -0 on ${version}`,
    });
    await assert.rejects(compare(['fails there']), /returns 1 on Node.js v\S+ and an error on v/);
  });

  test('shows a difference in the states that no result reveals', async () => {
    await assert.rejects(compare(['a', 'differs in the state']), /the states on [\s\S]*\+ .*=> 1\n- .*=> 2/);
    await assert.rejects(compare(['a', 'differs in the order']), /their members are in a different order/);
  });

  test('reports an executable or module that cannot be run', async () => {
    await assert.rejects(compare([], [execPath]), /at least two executables/);
    await assert.rejects(compare([], [execPath, join(folder, 'nothing')]), /ENOENT/);
    const broken = await script('broken-node', 'exit 3');
    await assert.rejects(
      compare([], [execPath, broken]),
      /broken-node could not apply .*: the process exited with code 3/,
    );
    const module = new URL('no-such-module.ts', import.meta.url);
    await assert.rejects(
      compareNodeVersions({ module, requests: [], executables: [execPath, other] }),
      /could not apply the requests: .*no-such-module/,
    );
  });
});

test('the test in docs/guide/testing.md fails on Node.js 22 as the page says', { timeout: 280_000 }, async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'zlayer-versions-'));
  t.after(() => rm(folder, { recursive: true }));
  const [, page = ''] = readRepositoryFile('docs/guide/testing.md').split('## On several versions');
  const [apply, install, program, output] = findCodeBlocks(page).map(({ code }) => code);
  assert.ok(apply !== undefined && install !== undefined && program !== undefined && output !== undefined);
  await writeFile(join(folder, 'package.json'), '{ "type": "module", "private": true }');
  await writeFile(join(folder, 'interest.ts'), apply);
  await writeFile(join(folder, 'interest.test.ts'), program);
  await mkdir(join(folder, 'node_modules'));
  await symlink(join(ROOT, 'packages/testing'), join(folder, 'node_modules/zlayer-consensus-testing'));
  await run('sh', ['-c', install], { cwd: folder, env: NPM_ELSEWHERE });
  const failed = await run(process.execPath, ['--conditions=zlayer-source', 'interest.test.ts'], {
    cwd: folder,
    env: { ...process.env, NODE_TEST_CONTEXT: undefined },
  }).then(
    () => assert.fail('it passed'),
    (error: { readonly stdout: string }) => error.stdout,
  );
  // The major versions must match the page. Minor and patch versions may be newer.
  const versionless = (text: string): string => text.trim().replaceAll(/v(\d+)\.\d+\.\d+/g, 'v$1');
  assert.ok(versionless(failed).includes(versionless(output)), failed);
});

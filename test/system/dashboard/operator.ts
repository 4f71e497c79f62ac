/** What an operator does with the dashboard and the command line, and the nodes on which the tests do it. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Locator, Page } from 'playwright-core';
import { type CommonNodeOptions, type ConsensusNode, startNode } from 'zlayer-consensus';
import { runCommand } from '../../../packages/cli/test/fake-terminal.ts';
import { SILENT } from '../../../packages/consensus/test/support/cluster.ts';
import { openBrowser } from '../../support/browser.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../support/real-time.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

export const TOKEN = 'the-cluster-secret';

/** The options of every node and host. */
export const COMMON = { directory: null, authToken: TOKEN, allowActions: true, logger: SILENT } as const;

export type ListNode = ConsensusNode<string, number, string[]>;

/** Starts a cluster of voters, which stops with the test. */
export async function startVoters(
  t: TestContext,
  count: number,
  optionsOf: (id: number) => Partial<CommonNodeOptions> = () => ({}),
): Promise<readonly ListNode[]> {
  const peers = await freeAddresses(count);
  const state = { initialState: (): string[] => [], apply: (lines: string[], line: string) => lines.push(line) };
  const nodes = await Promise.all(
    peers.map((address, index) =>
      startNode({
        ...COMMON,
        id: index + 1,
        address,
        peers,
        config: REAL_TIME_CONFIG,
        ...optionsOf(index + 1),
        ...state,
      }),
    ),
  );
  t.after(() => Promise.all(nodes.map((node) => node.raft.shutdown())));
  return nodes;
}

/** Opens a tab that accepts the tests' certificates, and in which an uncaught error fails the test. See `openBrowser`. */
export async function openPage(t: TestContext): Promise<Page | null> {
  const page = (await (await openBrowser(t))?.newPage({ ignoreHTTPSErrors: true })) ?? null;
  const errors: string[] = [];
  page?.on('pageerror', ({ message }) => errors.push(message));
  page?.setDefaultTimeout(60_000);
  t.after(() => assert.deepEqual(errors, []));
  return page;
}

export async function enterToken(page: Page, token: string = TOKEN): Promise<void> {
  await page.getByLabel('Token').fill(token);
  await page.getByRole('button', { name: 'Show' }).click();
}

export async function logIn(page: Page, { address }: { readonly address: string }): Promise<void> {
  await page.goto(`http://${address}/raft/ui`);
  await enterToken(page);
}

/** Returns the flags that give a command the cluster's token. */
export function tokenFlags(): readonly string[] {
  const path = join(temporaryDirectory(), 'token');
  writeFileSync(path, TOKEN, { mode: 0o600 });
  return ['--token-file', path];
}

export async function titled(page: Page, title: RegExp): Promise<void> {
  await until(async () => title.test(await page.title()), `the title ${title}`);
}

/**
 * Runs the first command within `place` that starts with `name`, as it is shown, and returns its output.
 * @param files - The content of the file for each flag, besides `--token-file`.
 */
export async function runAdvice(
  place: Page | Locator,
  name: string,
  files: Record<string, string> = {},
): Promise<string> {
  const command = await place
    .locator('kbd', { hasText: `zlayer-consensus ${name}` })
    .first()
    .innerText();
  const contents: Record<string, string> = { '--token-file': TOKEN, ...files };
  const directory = temporaryDirectory();
  const args = command.split(' ').map((word, index, words) => {
    if (word !== 'FILE') {
      return word;
    }
    const path = join(directory, `${index}`);
    writeFileSync(path, contents[words[index - 1] ?? ''] ?? assert.fail(command), { mode: 0o600 });
    return path;
  });
  const { code, output, errors } = await runCommand(args.slice(1));
  assert.equal(code, 0, `${command}: ${errors}`);
  return output;
}

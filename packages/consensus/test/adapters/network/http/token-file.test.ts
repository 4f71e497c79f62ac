import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { equivalentForms, utf16 } from '../../../../../../test/support/saved-forms.ts';
import { temporaryDirectory } from '../../../../../../test/support/temporary-directory.ts';
import { authenticateCaller, isWithdrawn, resolveAccess } from '../../../../src/adapters/network/http/callers.ts';
import { readTokenFile } from '../../../../src/adapters/network/http/token-file.ts';
import {
  acceptedTokenProblems,
  acceptedTokens,
  ownToken,
  tokenFileProblem,
  tokenProblems,
  watchAuthToken,
} from '../../../../src/adapters/network/http/tokens.ts';

const [OLD, NEW, THIRD] = ['old-secret-0123456789', 'new-secret-0123456789', 'third-secret-0123456789'];
const BOTH = `${OLD}\n${NEW}\n`;

function tokenFile(t: TestContext, content: string | Buffer): { readonly file: string } {
  const file = join(temporaryDirectory(t), 'token');
  writeFileSync(file, content);
  return { file };
}

test('a token file is read as people save it, without its comments', (t) => {
  const text = `# Zürich\n${'#'.repeat(20)}\n#${THIRD}\n${BOTH}`;
  for (const [form, content] of Object.entries(equivalentForms(text))) {
    assert.deepEqual(readTokenFile('--token-file', tokenFile(t, content).file), [OLD, NEW], form);
  }
});

test('the comments of a token file may be in a legacy encoding', (t) => {
  assert.deepEqual(readTokenFile('file', tokenFile(t, Buffer.from(`# Zürich\n${BOTH}`, 'latin1')).file), [OLD, NEW]);
});

test('a placeholder is no token in any form, but a password may begin like one', () => {
  const name = 'LEDGER_ADMIN_TOKEN';
  const variables = [`\${${name}}`, `"\${${name}}"`, `\${${name}:-x}`, `\${ledger.admin.token}`, `prod-\${${name}}`];
  const others = [
    `$${name}`,
    `$(${name})`,
    `%${name}%`,
    `\${{secrets.${name}}}`,
    '<your-admin-token>',
    '[production-cluster]',
  ];
  for (const token of [...variables, ...others, '*'.repeat(16)]) {
    for (const form of [token, [OLD, token], () => token]) {
      assert.match(String(acceptedTokenProblems('authToken', form)[0]?.rule), /not a placeholder/, token);
    }
    assert.equal(tokenProblems('authToken', token).length, 1);
    const reloaded = (): string[] => [token, OLD];
    assert.deepEqual(acceptedTokens(reloaded), [OLD]);
  }
  for (const start of ['$', '${', '<', '[', '{', '%', '"', '//', '$2b$10$']) {
    for (const end of ['', '}', '>', ']', '"']) {
      assert.deepEqual(acceptedTokenProblems('authToken', `${start}Xk9!mQ2vLp8sW4zR${end}`), [], start + end);
    }
  }
});

/** Edits of a file with both tokens: the content, the reason for a refusal, and the tokens that it still lists. */
const INVALID: Record<string, readonly [string | Buffer, RegExp, readonly string[]]> = {
  'a comment after a token': [`${OLD} # old\n${NEW}\n${THIRD}`, /line 1: .*a comment needs its own line/, [OLD, NEW]],
  'a short first line': [`tokens:\n${BOTH}`, /line 1: it must have at least 16/, [OLD, NEW]],
  'UTF-16': [utf16(BOTH), /UTF-16/, [OLD, NEW]],
  'an addition in UTF-16': [Buffer.concat([Buffer.from(BOTH), utf16(THIRD)]), /UTF-16/, [OLD, NEW]],
  'a removal in UTF-16': [utf16(NEW), /UTF-16/, [NEW]],
  'a token commented out in UTF-16': [utf16(`#${BOTH}`), /UTF-16/, [NEW]],
  'a token that only a comment names': [`${NEW} # replaces ${OLD}`, /line 1/, [NEW]],
  'a comment that touches a token': [`${NEW}# replaces ${OLD}`, /line 1/, [NEW]],
  'comments of other languages': [`// ${OLD}\n; ${OLD}\n-- ${OLD}\nREM ${OLD}\n${NEW}`, /line 1/, [NEW]],
  'an addition after a missing newline': [`${OLD}\n${NEW}${THIRD}\n`, /line 2: .*its own line/, [OLD, NEW]],
  'a token in Latin-1': [Buffer.from(`${THIRD}#ü\n${NEW}`, 'latin1'), /line 1: it must be visible ASCII/, [NEW]],
  'a placeholder': [`${NEW}\n$THE_CLUSTER_TOKEN`, /line 2: it must be a secret/, [NEW]],
};

for (const [name, [content, reason, listed]] of Object.entries(INVALID)) {
  test(`a token file with ${name} is refused at a start, and later can only withdraw tokens`, (t) => {
    const token = tokenFile(t, BOTH);
    assert.deepEqual(acceptedTokenProblems('authToken', token), []);
    writeFileSync(token.file, content);
    assert.deepEqual(acceptedTokens(token), listed);
    assert.equal(ownToken(token), listed[0]);
    const [problem] = acceptedTokenProblems('authToken', token);
    for (const message of [problem?.rule, tokenFileProblem('authToken', token)].map(String)) {
      assert.match(message, reason);
      assert.ok(message.includes(token.file));
      assert.doesNotMatch(message, /secret-/);
    }
  });
}

test('a token may be replaced by one that begins with it', (t) => {
  const token = tokenFile(t, OLD);
  for (const tokens of [[OLD], [`${OLD}2`], [`${OLD}2`, `${OLD}2${NEW}`], [`${OLD}2${NEW}`]]) {
    writeFileSync(token.file, tokens.join('\n'));
    assert.deepEqual(acceptedTokens(token), tokens);
  }
});

test('a node keeps its authToken while the file is empty or missing, but never a withdrawn one', (t) => {
  const token = tokenFile(t, BOTH);
  watchAuthToken(token);
  const acceptedAfter = (content: string | Buffer): readonly string[] => {
    writeFileSync(token.file, content);
    return acceptedTokens(token);
  };
  assert.deepEqual([BOTH, '', utf16(NEW), ''].map(acceptedAfter), [[OLD, NEW], [OLD, NEW], [NEW], [NEW]]);
  rmSync(token.file);
  assert.deepEqual([acceptedTokens(token), ownToken(token)], [[NEW], NEW]);
  assert.ok(tokenFileProblem('authToken', token)?.includes(`${token.file} names no file`));
  // The node can still create clients, but could not start again.
  assert.deepEqual(tokenProblems('authToken', token), []);
  assert.equal(acceptedTokenProblems('authToken', token).length, 1);
  assert.throws(() => acceptedAfter(`#${NEW}`), /has no token: .*#/);
  assert.throws(() => acceptedAfter(''), /has no token/);
});

test('a client loses its access however its token leaves the file', (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  // Safe: authentication uses no other part of a request.
  const request = { socket: new Socket(), headers: { authorization: `Bearer ${OLD}` } } as never;
  for (const content of [NEW, `#${BOTH}`, `#${OLD}`, '', utf16(NEW), `${NEW} # new`]) {
    const token = tokenFile(t, BOTH);
    const config = resolveAccess({ credentials: { app: { role: 'write', token } } }, () => null);
    const caller = authenticateCaller(request, config);
    const withdraws = (next: string | Buffer): boolean => {
      writeFileSync(token.file, next);
      nowMs += 1000;
      return isWithdrawn(request, config, caller);
    };
    assert.deepEqual([utf16(BOTH), content].map(withdraws), [false, true]);
  }
});

test('the error for a missing token file names stray white space, but not the path', (t) => {
  assert.throws(() => readTokenFile('--token-file', `${tokenFile(t, BOTH).file}\r`), {
    message: '--token-file names no file (ENOENT): its path begins or ends with white space',
  });
});

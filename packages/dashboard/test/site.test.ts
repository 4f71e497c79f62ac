/** The links and commands of a page, by the way in which the browser has reached the node. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { completeCommand, connectionFlags, linkTo, type Site } from '../src/site.ts';

function siteOf(url: string, given: Partial<Site> = {}): Site {
  return { page: new URL(url), address: 'n1:9000', isTls: false, hasToken: true, ...given };
}

test('links to other members only from a page at the peer address', () => {
  const links = [
    siteOf('http://n1:9000/ops/ui'),
    siteOf('http://localhost:9000/raft/ui', { address: '127.0.0.1:9000' }),
    siteOf('https://n1/raft/ui', { address: 'N1:443' }),
    siteOf('http://n1:9001/raft/ui'),
    siteOf('http://public:9000/raft/ui'),
  ].map((site) => linkTo(site, 'n2:9000'));
  assert.deepEqual(links, ['//n2:9000/ops/ui', '//n2:9000/raft/ui', '//n2:9000/raft/ui', null, null]);
});

test('gives the flags with which the command line reaches a member', () => {
  const certificates = '--ca FILE --cert FILE --key FILE';
  const cases: readonly (readonly [string, string])[] = [
    [connectionFlags(siteOf('http://n1:9000/raft/ui', { hasToken: false })), 'http://n1:9000'],
    [connectionFlags(siteOf('https://proxy/raft/ui')), 'https://proxy --token-file FILE'],
    [connectionFlags(siteOf('https://proxy/ops/ui')), 'http://n1:9000 --token-file FILE'],
    [connectionFlags(siteOf('http://n1:9000/raft/ui'), 'n2:9000'), 'http://n2:9000 --token-file FILE'],
    [
      connectionFlags(siteOf('https://n1:9001/raft/ui', { isTls: true })),
      'https://n1:9001 --ca FILE --token-file FILE',
    ],
    [
      connectionFlags(siteOf('https://n1:9000/raft/ui', { isTls: true, hasToken: false })),
      `https://n1:9000 ${certificates}`,
    ],
  ];
  for (const [flags, expected] of cases) {
    assert.equal(flags, `--url ${expected}`);
  }
});

test('completes no command that must reach one particular member, or that has its URL', () => {
  const site = siteOf('http://n1:9000/raft/ui');
  for (const text of ['zlayer-consensus accept-log-loss', 'zlayer-consensus remove --url URL --id 1', 'apply']) {
    assert.equal(completeCommand(site, text), text);
  }
});

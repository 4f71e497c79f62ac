/** The links and commands of a page, by the way in which the browser has reached the node. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { completeCommand, connectionFlags, lackOf, linkTo, type Site } from '../src/site.ts';

function siteOf(url: string, given: Partial<Site> = {}): Site {
  return { page: new URL(url), address: 'n1:9000', isTls: false, hasToken: true, role: 'admin', ...given };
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

test('says what the viewer lacks for a command', () => {
  const commands = ['status', 'groups status', 'groups abandon-restore', 'remove --id 1', 'dead-letters list'];
  const lacksOf = (role: Site['role']) =>
    commands.map((words) => {
      const lack = lackOf(siteOf('http://n1:9000/raft/ui', { role }), `zlayer-consensus ${words}`);
      return /authToken|role \w+/.exec(lack ?? '')?.[0] ?? '';
    });
  assert.deepEqual(lacksOf(null), ['', '', '', 'authToken', 'authToken']);
  assert.deepEqual(lacksOf('monitor'), ['', 'role read', 'role admin', 'role admin', 'role admin']);
  assert.deepEqual(lacksOf('write'), ['', '', 'role admin', 'role admin', 'role admin']);
  assert.deepEqual([...lacksOf('admin'), ...lacksOf('peer')].join(''), '');
});

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  DEFAULT_HTTP_NETWORK,
  DEFAULT_RAFT_SERVICE,
} from '../../packages/consensus/src/adapters/network/http/index.ts';
import { BODY_HEADER, PROOF_HEADER } from '../../packages/consensus/src/adapters/network/http/token-proof.ts';
import { HEADERS, ROUTES } from '../../packages/consensus/src/adapters/network/http/wire.ts';
import { findSections, readRepositoryFile } from './markdown.ts';

const sections = ['reference/configuration', 'internals/transport']
  .map((page) => readRepositoryFile(`docs/${page}.md`))
  .flatMap((text) => [...findSections(text, 2), ...findSections(text, 3)]);

describe('the documentation of the HTTP transport', () => {
  test('lists every endpoint and no other', () => {
    const paths = firstColumn('Endpoints').map(([path]) => path);
    assert.deepEqual(
      paths.toSorted(),
      Object.values(ROUTES)
        .map((route) => DEFAULT_HTTP_NETWORK.prefix + route)
        .toSorted(),
    );
  });

  test('lists every header and no other', () => {
    const headers = firstColumn('Headers').map(([header]) => header);
    assert.deepEqual(
      headers.toSorted(),
      [...Object.values(HEADERS), 'authorization', BODY_HEADER, PROOF_HEADER].toSorted(),
    );
  });

  for (const [heading, defaults] of [
    ['HttpNetwork', DEFAULT_HTTP_NETWORK],
    ['raftService', DEFAULT_RAFT_SERVICE],
  ] as const) {
    test(`lists every option of ${heading} with its default`, () => {
      const listed = firstColumn(`Options of ${heading}`).map(([option, value]) => [
        option,
        value?.replaceAll('`', ''),
      ]);
      assert.deepEqual(
        listed,
        Object.entries(defaults).map(([option, value]) => [option, String(value)]),
      );
    });
  }
});

/** The first two cells of the rows whose first cell is code. */
function firstColumn(heading: string): readonly (readonly string[])[] {
  const section = sections.find((candidate) => candidate.heading === heading);
  return [...(section?.text ?? '').matchAll(/^\| `([^`]+)` \| ([^|]*?) \|/gm)].map((row) => row.slice(1));
}

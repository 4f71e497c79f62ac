import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logStoreSuite } from 'zlayer-consensus-testing/conformance';
// Runs the conformance suite on the example store.
import '../../examples/own-store/own-log-store.test.ts';
import { OwnStoreFixture } from '../../examples/own-store/own-store-fixture.ts';
import { skippedCases } from '../support/skipped-cases.ts';
import { readRepositoryFile } from './markdown.ts';

const create = () => new OwnStoreFixture();
const page = readRepositoryFile('docs/guide/custom-adapters.md');

describe('docs/guide/custom-adapters.md', () => {
  test('lists every capability', () => {
    const notCovered = skippedCases(logStoreSuite({ create, persistent: true }));
    const listed = [...page.matchAll(/^\| `([a-z-]+)` \|/gm)].flatMap(([, name]) => name ?? []);
    assert.deepEqual(listed, ['crash', 'crash-points', 'faults', 'corruption', 'lock']);
    for (const { reason } of notCovered) {
      assert.ok(
        listed.some((name) => reason.includes(`'${name}'`)),
        reason,
      );
    }
  });

  test('names the capabilities that the example does not cover', () => {
    const capabilities = ['crash', 'corruption', 'lock'] as const;
    const example = readRepositoryFile('examples/own-store/own-log-store.test.ts');
    assert.ok(example.includes(`capabilities: [${capabilities.map((name) => `'${name}'`).join(', ')}]`));
    const notCovered = skippedCases(logStoreSuite({ create, persistent: true, capabilities }));
    const missing = new Set(notCovered.map(({ reason }) => /no '([a-z-]+)'/.exec(reason)?.[1]));
    assert.deepEqual([...missing], ['crash-points', 'faults']);
    assert.match(page, /`crash-points` and `faults` need\sa disk/);
  });
});

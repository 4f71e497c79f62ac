/** Bugs in the etcd server. */
import type { TestMutant } from '../mutant.ts';

export const ETCD_MUTANTS: readonly TestMutant[] = [
  {
    name: 'etcd-count-of-other-revision',
    bug: 'The cached count of a range is reused at another revision.',
    origin: 'the hazard of an incomplete cache key',
    patches: [
      {
        file: 'packages/etcd/src/member/kv/range-reader.ts',
        search: 'this.#counts.get(name)',
        replace: '[...this.#counts].find(([other]) => other.endsWith(name.slice(name.indexOf(" "))))?.[1]',
      },
    ],
    test: 'packages/etcd/test/range-reader.test.ts',
  },
  {
    name: 'etcd-current-read-compacted',
    bug: 'A read of the current revision fails because of a concurrent compaction.',
    origin: 'the hazard of reading a range in several steps',
    patches: [
      {
        file: 'packages/etcd/src/member/kv/range-reader.ts',
        search: '!(error instanceof RevisionCompactedError)',
        replace: 'error instanceof Error',
      },
    ],
    test: 'packages/etcd/test/range-reader.test.ts',
  },
  {
    name: 'etcd-swap-reads-newest-value',
    bug: 'A failed swap returns the newest value of its key instead of the value that it was compared with.',
    origin: 'the hazard of reading after the entry has been applied',
    patches: [
      {
        file: 'packages/etcd/src/member/kv/swap.ts',
        search: '{ ...request.failure[0], revision }',
        replace: 'request.failure[0]',
      },
    ],
    test: 'packages/etcd/test/swap.test.ts',
  },
  {
    name: 'etcd-swap-not-retried',
    bug: 'A failed swap reports an error if its revision is compacted before it has read its key.',
    origin: 'the hazard of reading after the entry has been applied',
    patches: [
      {
        file: 'packages/etcd/src/member/kv/swap.ts',
        search: 'return await member.change(request, caller);',
        replace: 'throw error;',
      },
    ],
    test: 'packages/etcd/test/swap.test.ts',
  },
  {
    name: 'etcd-snapshot-without-lease',
    bug: 'An exported snapshot has keys whose lease is missing, because it was revoked during the export.',
    origin: 'the hazard of exporting keys and leases at different times',
    patches: [{ file: 'packages/etcd/src/snapshot/lease-rows.ts', search: 'this.#revoked.add(lease);', replace: '' }],
    test: 'packages/etcd/test/lease-rows.test.ts',
  },
];

/** Bugs in the etcd server. */
import type { TestMutant } from '../mutant.ts';

export const ETCD_MUTANTS: readonly TestMutant[] = [
  {
    name: 'etcd-snapshot-without-lease',
    bug: 'An exported snapshot has keys whose lease is missing, because it was revoked during the export.',
    origin: 'the hazard of exporting keys and leases at different times',
    patches: [{ file: 'packages/etcd/src/snapshot/lease-rows.ts', search: 'this.#revoked.add(lease);', replace: '' }],
    test: 'packages/etcd/test/lease-rows.test.ts',
  },
];

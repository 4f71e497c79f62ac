/**
 * A simulated cluster for testing `apply` under crashes, partitions and upgrades. It works with any test runner.
 *
 * @module zlayer-consensus-testing
 */
export type { ReadableState, TestCluster, TestClusterOptions, TestClusterSettings } from './cluster/test-cluster.ts';
export { startTestCluster } from './cluster/test-cluster.ts';
export type { TestRelease } from './cluster/test-machine.ts';

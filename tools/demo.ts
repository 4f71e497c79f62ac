/** `npm run demo` runs the key-value demo, and `npm run demo -- NAME` one of these. Other arguments are passed on. */
const DEMOS = new Map([
  ['sqlite', () => import('../examples/sqlite-demo/main.ts')],
  ['groups', () => import('../examples/groups-demo/main.ts')],
  ['orchestrator', () => import('../examples/orchestrator/main.ts')],
  ['etcd', () => import('../packages/etcd/src/cli/main.ts')],
]);
const demo = DEMOS.get(process.argv[2] ?? '');
if (demo !== undefined) {
  process.argv.splice(2, 1);
}
await (demo?.() ?? import('../examples/kv/demo.ts'));

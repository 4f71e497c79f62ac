/** Runs all examples in one process, on a shared node. */
process.on('disconnect', () => process.exit());
for (const name of ['lock', 'leader-task', 'election', 'registry', 'watch', 'config']) {
  void import(`../../../../examples/coordination/${name}.ts`);
}

/** `npm run demo` shows the key-value store, `npm run demo -- sqlite` the shop. Other arguments are the demo's own. */
const isSqlite = process.argv[2] === 'sqlite';
if (isSqlite) {
  process.argv.splice(2, 1);
}
await import(isSqlite ? '../packages/sqlite/examples/demo/main.ts' : '../examples/kv/demo.ts');

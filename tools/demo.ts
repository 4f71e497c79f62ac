/** `npm run demo` runs the key-value demo, and `npm run demo -- sqlite` the SQLite demo. Other arguments are passed on. */
const isSqlite = process.argv[2] === 'sqlite';
if (isSqlite) {
  process.argv.splice(2, 1);
}
await import(isSqlite ? '../packages/sqlite/examples/demo/main.ts' : '../examples/kv/demo.ts');

/**
 * Makes a process that has printed a warning exit with 1. It is loaded with `--import`. TypeDoc, Vite and VitePress
 * only print their warnings, as does Vue if it cannot render a page.
 */
let count = 0;

for (const method of ['warn', 'error'] as const) {
  const print = console[method];
  console[method] = (...values: unknown[]): void => {
    count += 1;
    print(...values);
  };
}

process.on('warning', () => {
  count += 1;
});

process.on('exit', (code) => {
  if (code === 0 && count > 0) {
    process.stderr.write('The site is not built cleanly: remove the cause of each warning above.\n');
    process.exitCode = 1;
  }
});

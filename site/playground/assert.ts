/** Replaces `node:assert/strict` in the browser, as far as `CoreCluster` uses it. */

function ok(value: unknown, message: string): void {
  if (!value) {
    throw new Error(message);
  }
}

// biome-ignore lint/style/noDefaultExport: the replaced module has a default export.
export default { ok, equal: (actual: unknown, expected: unknown, message: string) => ok(actual === expected, message) };

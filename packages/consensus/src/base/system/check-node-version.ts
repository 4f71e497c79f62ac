/**
 * Rejects an unsupported Node.js. Entry points import this module first, because other modules would fail on such a
 * version with an obscure error, some of them only under load. Bun and Deno report the version of Node.js that they
 * implement.
 */

if (Number.parseFloat(process.versions.node) < 26.1) {
  throw new Error(`zlayer-consensus needs Node.js 26.1 or newer, but this is Node.js ${process.versions.node}`);
}

/**
 * Rejects an unsupported Node.js. Entry points import this module first, because other modules would fail on such a
 * version with an obscure error, some of them only under load. Bun and Deno report the version of Node.js that they
 * implement.
 */

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number);

if (major < 22 || (major === 22 && minor < 18)) {
  throw new Error(`zlayer-consensus needs Node.js 22.18 or newer, but this is Node.js ${process.versions.node}`);
}

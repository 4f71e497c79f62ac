/**
 * Preloaded by `npm test -- --imitate-macos`. Node.js and the dependencies still see the real platform, because they
 * load its binaries. It is JavaScript, because the tests also start processes that do not run TypeScript.
 */
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { getCallSites } from 'node:util';

const real = process.platform;

function platform() {
  const caller = getCallSites(2)[1]?.scriptName ?? '';
  return caller.startsWith('node:') || caller.includes('/node_modules/') ? real : 'darwin';
}

Object.defineProperty(process, 'platform', { get: platform, configurable: true, enumerable: true });
os.platform = platform;
syncBuiltinESMExports();

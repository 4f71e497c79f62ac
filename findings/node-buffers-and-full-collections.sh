#!/usr/bin/env bash
# Guessed:  a buffer that is dropped at once, as one read of a socket is, dies young, and a cheap collection frees it.
# Real:     that holds in Node.js 22. From 24 on, such buffers trigger full collections instead, 9 to 13 per GiB here,
#           although none of them survives a collection.
# Versions: Node.js 22.24.0, 24.21.0 and 26.15.1.
# Matters:  a process that copies a log from sockets to a disk allocates few objects and many buffers. Each full
#           collection traverses its whole state, and raises its tail latency.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >reads.mjs <<'EOF'
import { setImmediate as nextTurn } from 'node:timers/promises';
import { GCProfiler } from 'node:v8';

const profiler = new GCProfiler();
profiler.start();
for (let read = 0; read < 16_384; read += 1) {
  globalThis.chunk = Buffer.allocUnsafeSlow(65_536);
  await nextTurn();
}
const { statistics } = profiler.stop();
console.log(statistics.filter(({ gcType }) => gcType === 'MarkSweepCompact').length);
EOF
for version in 22.24.0 24.21.0 26.15.1; do
  echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
  npm install --silent --no-audit --no-fund --no-save --no-package-lock "node@$version"
  # The size of the young generation would depend on the machine.
  count=$(node_modules/.bin/node --min-semi-space-size=16 --max-semi-space-size=16 reads.mjs)
  echo "Node.js $(node_modules/.bin/node --version): $count full collections for 1 GiB in buffers of 64 KiB"
  if [ "$version" = 22.24.0 ]; then [ "$count" -le 2 ]; else [ "$count" -ge 8 ]; fi
done

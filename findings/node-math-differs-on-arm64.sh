#!/usr/bin/env bash
# Guessed:  V8 has its own implementations of Math.sin, Math.exp and the like, so one version of Node.js returns the same
#           bits on every processor.
# Real:     the builds for x64 and arm64 differ in the last bit for some arguments. Math.sqrt and arithmetic agree.
# Versions: Node.js 24.21.0, with arm64 under QEMU 7.2. Needs Debian for x64 with qemu-user-static, libc6-arm64-cross
#           and libstdc++6-arm64-cross.
# Matters:  replicas on different processors diverge if apply computes a distance or an interest rate.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >math.mjs <<'EOF'
import { hash } from 'node:crypto';

const names = 'sin cos tan asin acos atan atan2 sinh cosh tanh exp expm1 log log2 log10 log1p cbrt pow hypot sqrt';
const functions = names.split(' ').map((name) => [name, Math[name]]);
for (const [name, compute] of [...functions, ['arithmetic', (x, y) => ((x * y + x) / y - x) % 0.3]]) {
  const results = Array.from({ length: 20_000 }, (_, step) => compute((step + 1) / 5003, 1.7));
  console.log(name, hash('sha1', results.join()));
}
EOF
for cpu in x64 arm64; do
  mkdir "$cpu"
  tar -xzf "$(npm pack --silent "node-linux-$cpu@24.21.0")" -C "$cpu" package/bin/node
done
x64/package/bin/node math.mjs >x64.txt
qemu-aarch64-static -L /usr/aarch64-linux-gnu arm64/package/bin/node math.mjs >arm64.txt
different=$(grep -vxFf x64.txt arm64.txt | cut -d' ' -f1 | xargs)
echo "different on arm64: $different"
[[ $different == 'sin cos tan '* && $different != *sqrt* && $different != *arithmetic* ]]

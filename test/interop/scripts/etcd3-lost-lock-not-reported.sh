#!/usr/bin/env bash
# Guessed:  `lock(name).do(work)` of the npm package etcd3 rejects, or notifies `work`, if the lease expires while
#           `work` runs.
# Real:     it reports nothing. Another client acquires the lock meanwhile, and `do` resolves with the result of `work`.
# Versions: etcd3 1.1.2, etcd 3.4.16 (conda-forge, by the micromamba that is on the PATH), Node.js 26.15.1.
# Matters:  a process that pauses for longer than the TTL continues as a second holder. Its writes need a fencing token
#           that their destination checks.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${etcd:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/tools" --channel conda-forge etcd=3.4.16 >/dev/null
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@26.15.1 etcd3@1.1.2
port=$((20000 + RANDOM % 10000))
client=http://127.0.0.1:$port peer=http://127.0.0.1:$((port + 10000))
tools/bin/etcd --data-dir data --listen-client-urls "$client" --advertise-client-urls "$client" \
  --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" 2>/dev/null &
etcd=$!
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$client
until tools/bin/etcdctl put ready yes >/dev/null 2>&1; do sleep 0.1; done
cat >run.js <<'JS'
import { execFileSync } from 'node:child_process';
import { Etcd3 } from 'etcd3';
const etcdctl = (...words) => execFileSync('tools/bin/etcdctl', words, { encoding: 'utf8' });
const [first, second] = [0, 1].map(() => new Etcd3({ hosts: process.env.ETCDCTL_ENDPOINTS }));
const result = await first.lock('job').ttl(60).do(async () => {
  // As if the process had stood still for so long.
  etcdctl('lease', 'revoke', etcdctl('lease', 'list').trim().split('\n').at(-1));
  await second.lock('job').ttl(60).acquire();
  console.log('a second holder got the lock');
  return 'done';
});
console.log(`the first holder: ${result}`);
process.exit(0);
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = 'a second holder got the lock
the first holder: done' ]

#!/usr/bin/env bash
# Guessed:  in a transaction of etcd, `value("key") != "mine"` is true when there is no such key.
# Real:     every comparison with the value of a missing key is false, `!=` as well as `=`.
# Versions: etcd 3.4.16 (conda-forge, by the micromamba that is on the PATH).
# Matters:  "acquire the key unless it is already mine" never acquires a missing key. Test for a missing key with
#           `version("key") = "0"`.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${etcd:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/tools" --channel conda-forge etcd=3.4.16 >/dev/null
port=$((20000 + RANDOM % 10000))
client=http://127.0.0.1:$port peer=http://127.0.0.1:$((port + 10000))
tools/bin/etcd --data-dir data --listen-client-urls "$client" --advertise-client-urls "$client" \
  --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" 2>/dev/null &
etcd=$!
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$client
until tools/bin/etcdctl put ready yes >/dev/null 2>&1; do sleep 0.1; done
seen=$(
  for comparison in 'value("key") != "mine"' 'value("key") = "mine"' 'version("key") = "0"'; do
    outcome=$(printf '%s\n\nput taken yes\n\n\n\n' "$comparison" | tools/bin/etcdctl txn | head -n 1)
    echo "$comparison: $outcome"
  done
)
echo "$seen"
[ "$seen" = 'value("key") != "mine": FAILURE
value("key") = "mine": FAILURE
version("key") = "0": SUCCESS' ]

#!/usr/bin/env bash
# Guessed:  etcd rejects every transaction that both puts and deletes a key.
# Real:     it rejects a delete of that key, or of a bounded range that contains it. It accepts a delete of an
#           open-ended range, or of all keys, and the later operation wins.
# Versions: etcd 3.4.16 (conda-forge, by the micromamba that is on the PATH).
# Matters:  "delete everything, then put the new keys" works, but the same with a prefix fails.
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
  for delete in 'del key' 'del --prefix ke' 'del --from-key a'; do
    for order in "$delete"$'\n''put key new' 'put key new'$'\n'"$delete"; do
      outcome=$(printf '\n%s\n\n\n' "$order" | tools/bin/etcdctl txn 2>&1 | grep -oE 'SUCCESS|duplicate key' | head -n 1)
      echo "${order/$'\n'/, }: $outcome, then it is '$(tools/bin/etcdctl get --print-value-only key)'"
      tools/bin/etcdctl del key >/dev/null
    done
  done
)
echo "$seen"
[ "$seen" = "del key, put key new: duplicate key, then it is ''
put key new, del key: duplicate key, then it is ''
del --prefix ke, put key new: duplicate key, then it is ''
put key new, del --prefix ke: duplicate key, then it is ''
del --from-key a, put key new: SUCCESS, then it is 'new'
put key new, del --from-key a: SUCCESS, then it is ''" ]

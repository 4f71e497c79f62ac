#!/usr/bin/env bash
# Guessed:  if its only backend refuses a connection, HAProxy closes the client's connection at once.
# Real:     it tries three more times by default, a second apart, and the client's connection stays open for 3 s.
#           With `retries 0`, it is closed at once.
# Versions: HAProxy 2.6.12 (Debian 12, by the apt-get that is on the PATH).
# Matters:  a client that takes a closed connection as the sign of a dead server sees only a timeout behind HAProxy.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${haproxy:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq 'haproxy=2.6.12-*' liblua5.3-0 libopentracing-c-wrapper0 libopentracing1 2>/dev/null
for package in *.deb; do dpkg-deb --extract "$package" tools; done
export LD_LIBRARY_PATH=$(echo "$folder"/tools/usr/lib/*-linux-gnu)
port=$((20000 + RANDOM % 10000))
cat >haproxy.cfg <<EOF
defaults
  mode tcp
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen default
  bind 127.0.0.1:$port
  server dead 127.0.0.1:1
listen no-retries
  bind 127.0.0.1:$((port + 1))
  retries 0
  server dead 127.0.0.1:1
EOF
tools/usr/sbin/haproxy -v | head -n 1
tools/usr/sbin/haproxy -db -f haproxy.cfg 2>/dev/null &
haproxy=$!
until (: <>"/dev/tcp/127.0.0.1/$((port + 1))") 2>/dev/null; do sleep 0.1; done
seconds_until_closed() {
  local started=$(date +%s%N)
  cat <"/dev/tcp/127.0.0.1/$1" 2>/dev/null || true
  echo $((($(date +%s%N) - started) / 1000000000))
}
seen="by default: $(seconds_until_closed "$port") s; with retries 0: $(seconds_until_closed $((port + 1))) s"
echo "$seen"
[ "$seen" = 'by default: 3 s; with retries 0: 0 s' ]

#!/usr/bin/env bash
# Guessed:  a client that knows the valid password logs in again when its token is withdrawn, and so keeps its leases.
# Real:     after a user's password is set again, even to the same value, jetcd's keep-alives fail with "invalid auth
#           token" until the lease has expired. etcd 3.4.23 kept the leases in the same trial.
# Versions: jetcd 0.8.5 (Maven Central), etcd 3.7.3 (its Go module). Needs go, mvn and a JDK.
# Matters:  a job that applies passwords on a schedule ends the locks and registrations of otherwise idle Java clients.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${etcd:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
GO
go mod init finding 2>/dev/null
go get go.etcd.io/etcd/server/v3/etcdmain@v3.7.3 2>/dev/null
go build -mod=mod -gcflags=all='-N -l' -o etcd . 2>/dev/null
cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion><groupId>finding</groupId><artifactId>finding</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>io.etcd</groupId><artifactId>jetcd-core</artifactId><version>0.8.5</version></dependency>
  </dependencies>
</project>
XML
mvn --quiet dependency:copy-dependencies -DoutputDirectory=lib >/dev/null
cat >Leases.java <<'JAVA'
import io.etcd.jetcd.*;
import io.etcd.jetcd.support.Observers;

public class Leases {
  static ByteSequence bytes(String text) {
    return ByteSequence.from(text.getBytes());
  }

  static Client login(String url, String user) {
    return Client.builder().endpoints(url).user(bytes(user)).password(bytes("secret")).build();
  }

  public static void main(String[] args) throws Exception {
    Auth auth = Client.builder().endpoints(args[0]).build().getAuthClient();
    auth.roleAdd(bytes("root")).get();
    for (String user : new String[] {"root", "app"}) {
      auth.userAdd(bytes(user), bytes("secret")).get();
      auth.userGrantRole(bytes(user), bytes("root")).get();
    }
    auth.authEnable().get();
    Client root = login(args[0], "root");
    Lease leases = login(args[0], "app").getLeaseClient();
    long id = leases.grant(8).get().getID();
    leases.keepAlive(id, Observers.observer(response -> {}));
    for (String when : new String[] {"before", "after"}) {
      Thread.sleep(16_000);
      long ttl = root.getLeaseClient().timeToLive(id, io.etcd.jetcd.options.LeaseOption.DEFAULT).get().getTTL();
      System.out.println(when + " the same password is set: " + (ttl > 0 ? "alive" : "expired"));
      root.getAuthClient().userChangePassword(bytes("app"), bytes("secret")).get();
    }
    System.exit(0);
  }
}
JAVA
port=$((20000 + RANDOM % 10000))
client=http://127.0.0.1:$port peer=http://127.0.0.1:$((port + 10000))
./etcd --data-dir data --listen-client-urls "$client" --advertise-client-urls "$client" \
  --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" 2>/dev/null &
etcd=$!
until curl --silent --fail "$client/health" >/dev/null; do sleep 0.2; done
seen=$(java -cp 'lib/*' Leases.java "$client" 2>/dev/null)
echo "$seen"
[ "$seen" = 'before the same password is set: alive
after the same password is set: expired' ]

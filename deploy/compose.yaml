# Three nodes of the starter on one machine. Create the tokens before `docker compose up`:
#   for name in peer operator application prometheus; do openssl rand -hex 32 > $name.token; done
# After the first `docker compose up --detach`, and only then, permit a new cluster:
#   docker compose exec seats-0 touch /data/node/create-cluster
x-node: &node
  image: seats:1
  init: true
  restart: unless-stopped
  # Longer than the program takes to hand over.
  stop_grace_period: 40s
  secrets: [peer, operator, application, prometheus]
  healthcheck:
    test: ["CMD", "node", "-e", "fetch('http://127.0.0.1:9090/readyz').then((r) => process.exit(r.ok ? 0 : 1))"]
    interval: 5s

x-environment: &environment
  PEERS: seats-0:9000,seats-1:9000,seats-2:9000
  TOKENS: /run/secrets

services:
  seats-0:
    <<: *node
    environment: { <<: *environment, NAME: seats-0, ADDRESS: "seats-0:9000" }
    ports: ["127.0.0.1:8001:8080"]
    volumes: ["data-0:/data"]
  seats-1:
    <<: *node
    environment: { <<: *environment, NAME: seats-1, ADDRESS: "seats-1:9000" }
    ports: ["127.0.0.1:8002:8080"]
    volumes: ["data-1:/data"]
  seats-2:
    <<: *node
    environment: { <<: *environment, NAME: seats-2, ADDRESS: "seats-2:9000" }
    ports: ["127.0.0.1:8003:8080"]
    volumes: ["data-2:/data"]

volumes: { data-0: {}, data-1: {}, data-2: {} }

secrets:
  peer: { file: ./peer.token }
  operator: { file: ./operator.token }
  application: { file: ./application.token }
  prometheus: { file: ./prometheus.token }

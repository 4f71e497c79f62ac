# Three nodes on one machine. Create the tokens before `docker compose up`:
#   for name in peer operator application prometheus; do openssl rand -hex 32 > $name.token; done
x-node: &node
  image: orders:1
  restart: unless-stopped
  # Longer than the program takes to hand over.
  stop_grace_period: 40s
  secrets: [peer, operator, application, prometheus]
  healthcheck:
    test: ["CMD", "node", "-e", "fetch('http://127.0.0.1:8080/readyz').then((r) => process.exit(r.ok ? 0 : 1))"]
    interval: 5s

x-environment: &environment
  PEERS: orders-0:9000,orders-1:9000,orders-2:9000
  TOKENS: /run/secrets

services:
  orders-0:
    <<: *node
    environment: { <<: *environment, NAME: orders-0, ADDRESS: "orders-0:9000" }
    volumes: ["data-0:/data"]
  orders-1:
    <<: *node
    environment: { <<: *environment, NAME: orders-1, ADDRESS: "orders-1:9000" }
    volumes: ["data-1:/data"]
  orders-2:
    <<: *node
    environment: { <<: *environment, NAME: orders-2, ADDRESS: "orders-2:9000" }
    volumes: ["data-2:/data"]

volumes: { data-0: {}, data-1: {}, data-2: {} }

secrets:
  peer: { file: ./peer.token }
  operator: { file: ./operator.token }
  application: { file: ./application.token }
  prometheus: { file: ./prometheus.token }

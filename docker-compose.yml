# One node:     docker compose up -d --wait
# Three nodes:  docker compose up -d --wait node1 node2 node3
# See docs/guides/deploy.md.
name: cortex

x-node: &node
  build: .
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    # Forming, catching up or migrating a large database can outlast the image's health check start period.
    start_period: 10m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges"]
  logging:
    driver: json-file
    options:
      max-size: 10m

x-cluster: &cluster
  CORTEX_CLUSTER_PEERS: node1,node2,node3
  CORTEX_CLUSTER_LISTEN: 0.0.0.0
  # The first node to start writes a random secret here.
  CORTEX_CLUSTER_SECRET_FILE: /secrets/cluster
  CORTEX_SERVE_NAMES: node1,node2,node3,${CORTEX_SERVE_NAMES:-localhost}

services:
  cortex:
    <<: *node
    environment:
      CORTEX_SERVE_NAMES: cortex,${CORTEX_SERVE_NAMES:-localhost}
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8484:8484"]
    volumes: ["data:/data"]

  node1:
    <<: *node
    profiles: [cluster]
    environment:
      <<: *cluster
      CORTEX_CLUSTER_NODE: node1
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8481:8484"]
    volumes: ["node1:/data", "secrets:/secrets"]

  node2:
    <<: *node
    profiles: [cluster]
    environment:
      <<: *cluster
      CORTEX_CLUSTER_NODE: node2
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8482:8484"]
    volumes: ["node2:/data", "secrets:/secrets"]

  node3:
    <<: *node
    profiles: [cluster]
    environment:
      <<: *cluster
      CORTEX_CLUSTER_NODE: node3
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8483:8484"]
    volumes: ["node3:/data", "secrets:/secrets"]

volumes:
  data:
  node1:
  node2:
  node3:
  secrets:

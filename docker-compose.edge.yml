# A small device:  docker compose -f docker-compose.edge.yml up -d --wait
# See docs/guides/deploy.md.
name: cortex-edge

services:
  edge:
    build:
      context: .
      dockerfile: Dockerfile.edge
    restart: unless-stopped
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges"]
    cpus: ${EDGE_CPUS:-1}
    # With a limit of 128 MB, the model is not loaded and search is full-text only.
    mem_limit: ${CORTEX_MAX_MEMORY_MB:-256}m
    memswap_limit: ${CORTEX_MAX_MEMORY_MB:-256}m
    environment:
      CORTEX_MAX_MEMORY_MB: ${CORTEX_MAX_MEMORY_MB:-256}
      CORTEX_SERVE_NAMES: edge,${CORTEX_SERVE_NAMES:-localhost}
      # If these are not set, the device runs without a hub.
      CORTEX_HUB_URL: ${CORTEX_HUB_URL:-}
      CORTEX_HUB_KEY: ${CORTEX_HUB_KEY:-}
    ports:
      - "${PUBLISH_ADDRESS:-127.0.0.1}:8484:8484"
      - "${PUBLISH_ADDRESS:-127.0.0.1}:9999:9999"
    volumes: ["data:/data"]
    logging:
      driver: json-file
      options:
        max-size: 10m

volumes:
  data:

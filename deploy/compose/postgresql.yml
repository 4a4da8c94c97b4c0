# Two servers for an application's users, on one PostgreSQL database. See docs/guides/deploy.md.
name: cortex-postgresql

x-service: &service
  restart: unless-stopped
  stop_grace_period: 30s
  security_opt: ["no-new-privileges"]
  logging:
    driver: json-file
    options:
      max-size: 10m

x-server: &server
  <<: *service
  build: ../..
  depends_on:
    postgres:
      condition: service_healthy
  read_only: true
  cap_drop: [ALL]
  # A server stores nothing, so the volume that the image declares stays empty.
  volumes: ["empty:/data:ro"]
  environment:
    CORTEX_DB: postgresql://cortex@postgres/cortex
    # Outside the URL, the password needs no percent-encoding.
    PGPASSWORD: ${POSTGRES_PASSWORD:?create one with openssl rand -hex 32}
    CORTEX_SIGNING_KEY: ${CORTEX_SIGNING_KEY:?create one with openssl rand -hex 32, and keep it safe}
    CORTEX_SERVE_NAMES: server1,server2,${CORTEX_SERVE_NAMES:-localhost}

services:
  postgres:
    <<: *service
    image: pgvector/pgvector:pg18
    environment:
      # This role is a superuser, so the first server can create the extension pgvector.
      POSTGRES_USER: cortex
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?create one with openssl rand -hex 32}
    healthcheck:
      # During its first start, the image runs a temporary server that has no TCP port.
      test: ["CMD", "pg_isready", "--host=127.0.0.1", "--username=cortex"]
      interval: 2s
      start_period: 5m
    volumes: ["postgres:/var/lib/postgresql"]

  server1:
    <<: *server
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8481:8484"]

  server2:
    <<: *server
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8482:8484"]

volumes:
  empty:
  postgres:

# An override for docker-compose.edge.yml: full-text search only, in 128 MB and half a core. See docs/guides/deploy.md.
services:
  edge:
    build:
      args:
        MODELS: ""
    cpus: ${EDGE_CPUS:-0.5}
    mem_limit: 128m
    memswap_limit: 128m
    environment:
      CORTEX_EMBEDDER_KIND: none
      CORTEX_MAX_MEMORY_MB: "128"
      CORTEX_QUERY_CACHE_SIZE: "50"

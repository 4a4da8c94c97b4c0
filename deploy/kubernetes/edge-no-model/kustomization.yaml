# The edge pod with full-text search only, in 128 MB and half a core. Apply it instead of ../edge.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../edge]
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: cortex-edge
      spec:
        template:
          spec:
            containers:
              - name: cortex
                env:
                  - {name: CORTEX_EMBEDDER_KIND, value: none}
                  - {name: CORTEX_MAX_MEMORY_MB, value: "128"}
                  - {name: CORTEX_QUERY_CACHE_SIZE, value: "50"}
                resources:
                  requests: {memory: 128Mi}
                  limits: {cpu: 500m, memory: 128Mi}

# Three nodes that form a cluster automatically. See docs/guides/deploy.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cortex
components: [images]
resources:
  - namespace.yaml
  - service-account.yaml
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
  - network-policy.yaml
configMapGenerator:
  # Set any variable from docs/reference/settings.md. A change restarts the pods one by one.
  - name: cortex-settings
    literals:
      - CORTEX_CLUSTER_PEERS=cortex-0.cortex-members,cortex-1.cortex-members,cortex-2.cortex-members
      - CORTEX_CLUSTER_LISTEN=0.0.0.0
      - CORTEX_SERVE_NAMES=cortex,cortex.cortex,cortex.cortex.svc,cortex.cortex.svc.cluster.local
      - CORTEX_LOG_FORMAT=json
      # Leaves room for etcd and `kubectl exec` within the container's limit.
      - CORTEX_MAX_MEMORY_MB=1280
  - name: cortex-scripts
    files: [create_secret.py]

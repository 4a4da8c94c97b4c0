# Separate from the nodes, because it needs the Prometheus Operator's resource definitions.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cortex
resources: [service-monitor.yaml]

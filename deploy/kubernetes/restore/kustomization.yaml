apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cortex
components: [../images]
resources: [job.yaml]

# The images of all workloads. Put your registry in newName, and give each build its own tag.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
images:
  - {name: cortex, newName: cortex, newTag: latest}
  - {name: cortex-edge, newName: cortex-edge, newTag: latest}

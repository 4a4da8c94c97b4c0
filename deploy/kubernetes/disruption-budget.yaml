apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cortex
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cortex
      app.kubernetes.io/component: node

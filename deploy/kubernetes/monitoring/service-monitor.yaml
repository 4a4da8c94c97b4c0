apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: cortex
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: cortex
      app.kubernetes.io/component: node
  endpoints:
    - port: http
      path: /metrics
      interval: 30s
      authorization:
        credentials: {name: cortex-metrics, key: key}

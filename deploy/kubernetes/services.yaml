apiVersion: v1
kind: Service
metadata:
  name: cortex
  labels:
    app.kubernetes.io/name: cortex
    app.kubernetes.io/component: node
spec:
  # MCP and dashboard sessions are held in memory, so a client must stay on one pod.
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: cortex
    app.kubernetes.io/component: node
  ports:
    - {name: http, port: 8484, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: cortex-members
spec:
  clusterIP: None
  # The pods must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cortex
    app.kubernetes.io/component: node
  ports:
    - {name: members, port: 8485, targetPort: members}
    - {name: etcd, port: 8486, targetPort: etcd}

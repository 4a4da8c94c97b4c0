# The client port is open to everyone. The member and etcd ports are open only to members.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: cortex
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cortex
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8484}]
    - ports: [{port: 8485}, {port: 8486}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: cortex
              app.kubernetes.io/component: node

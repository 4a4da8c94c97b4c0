# The account for create_secret.py. It can create Secrets in this namespace, but cannot read or change any.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cortex
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cortex-create-secret
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: cortex-create-secret
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: cortex-create-secret}
subjects:
  - {kind: ServiceAccount, name: cortex}

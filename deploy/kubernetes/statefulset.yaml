apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: cortex
spec:
  # This must match the number of nodes in CORTEX_CLUSTER_PEERS in kustomization.yaml.
  replicas: 3
  serviceName: cortex-members
  # A pod cannot become ready without the others, so all must start together. Updates still roll one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: cortex
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cortex
        app.kubernetes.io/component: node
      annotations:
        kubectl.kubernetes.io/default-container: cortex
    spec:
      serviceAccountName: cortex
      automountServiceAccountToken: false
      # Service links would set CORTEX_PORT and other variables that look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: cortex
                    app.kubernetes.io/component: node
      initContainers:
        - name: prepare
          image: cortex
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command:
            - sh
            - -ec
            - |
              python /scripts/create_secret.py /account
              # Applying fsGroup makes files group-readable, and Cortex rejects private keys with that mode.
              find /data -mindepth 1 ! -user "$(id -u)" -prune -o ! -type l -perm /077 -exec chmod go= {} +
          env:
            - name: CORTEX_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: cortex-cluster, key: secret, optional: true}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: scripts, mountPath: /scripts, readOnly: true}
            - {name: account, mountPath: /account, readOnly: true}
            - {name: data, mountPath: /data}
      containers:
        - name: cortex
          image: cortex
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          envFrom:
            - configMapRef: {name: cortex-settings}
          env:
            - name: CORTEX_CLUSTER_NODE
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: CORTEX_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: cortex-cluster, key: secret}
          ports:
            - {name: http, containerPort: 8484}
            - {name: members, containerPort: 8485}
            - {name: etcd, containerPort: 8486}
          # Allow up to 30 minutes for migrating a large database.
          startupProbe:
            httpGet: {path: /health/live, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /health/live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health/ready, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
          lifecycle:
            # Keep serving until the Service has dropped this pod.
            preStop:
              exec: {command: [sleep, "5"]}
          # No CPU limit: a throttled etcd misses heartbeats.
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: scripts
          configMap: {name: cortex-scripts}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef: {fieldPath: metadata.namespace}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

# A small node with its own database. It uses the cluster as its hub.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cortex-edge
spec:
  # Only one pod at a time may use the volume.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: cortex
      app.kubernetes.io/component: edge
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cortex
        app.kubernetes.io/component: edge
    spec:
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
      initContainers:
        # Applying fsGroup makes files group-readable, and Cortex rejects private keys with that mode.
        - name: restrict-files
          image: cortex-edge
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command:
            - sh
            - -c
            - find /data -mindepth 1 ! -user "$(id -u)" -prune -o ! -type l -perm /077 -exec chmod go= {} +
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 500m, memory: 64Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
      containers:
        - name: cortex
          image: cortex-edge
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: CORTEX_SERVE_NAMES
              value: cortex-edge,cortex-edge.cortex,cortex-edge.cortex.svc,cortex-edge.cortex.svc.cluster.local
            - name: CORTEX_HUB_URL
              value: http://cortex:8484
            - name: CORTEX_HUB_KEY
              valueFrom:
                secretKeyRef: {name: cortex-edge, key: key}
          ports:
            - {name: http, containerPort: 8484}
            - {name: mcp, containerPort: 9999}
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
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {cpu: 1000m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: cortex-edge}
---
apiVersion: v1
kind: Service
metadata:
  name: cortex-edge
spec:
  selector:
    app.kubernetes.io/name: cortex
    app.kubernetes.io/component: edge
  ports:
    - {name: http, port: 8484, targetPort: http}
    - {name: mcp, port: 9999, targetPort: mcp}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: cortex-edge
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 2Gi}

# Restores the newest backup to a new volume for cortex-0, which then founds the cluster from it.
apiVersion: batch/v1
kind: Job
metadata:
  name: cortex-restore
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 7200
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cortex
        app.kubernetes.io/component: restore
    spec:
      restartPolicy: Never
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
      containers:
        - name: restore
          image: cortex
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [sh, -c, 'exec cortex restore "$CORTEX_BACKUP_TARGET$BACKUP_NAME"']
          env:
            # Leave this empty to use the newest backup.
            - {name: BACKUP_NAME, value: ""}
          envFrom:
            - configMapRef: {name: cortex-backup}
            - secretRef: {name: cortex-backup}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backups, mountPath: /backups}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-cortex-0}
        - name: backups
          persistentVolumeClaim: {claimName: cortex-backups}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-cortex-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}

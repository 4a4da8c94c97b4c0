# An encrypted backup of cortex-0 every night. Each member holds all facts, votes and shared keys.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: cortex-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 7200
      # A finished pod would keep the volume from being deleted.
      ttlSecondsAfterFinished: 3600
      template:
        metadata:
          labels:
            app.kubernetes.io/name: cortex
            app.kubernetes.io/component: backup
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
          # Pods can share a ReadWriteOnce volume and SQLite's locks only on the same machine.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {statefulset.kubernetes.io/pod-name: cortex-0}
          containers:
            - name: backup
              image: cortex
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              args: [backup]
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
  name: cortex-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 50Gi}

# Migrates and verifies a copy of cortex-0's data with the new image, before any node runs that image.
apiVersion: batch/v1
kind: Job
metadata:
  name: cortex-upgrade
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 7200
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cortex
        app.kubernetes.io/component: upgrade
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
        - name: upgrade
          image: cortex
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Unlike a plain backup, `backup --all` does not migrate the database that the old version is serving.
          command:
            - sh
            - -ec
            - |
              export CORTEX_BACKUP_PASSPHRASE="$(head -c 24 /dev/urandom | base64)" TMPDIR=/scratch
              cortex backup --all /scratch/backup
              export CORTEX_HOME=/scratch/home CORTEX_DB=/scratch/home/cortex.db
              cortex restore /scratch/backup
              cortex migrate
              cortex ledger verify
              cortex vote-ledger verify
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: scratch, mountPath: /scratch}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-cortex-0}
        - name: scratch
          emptyDir: {}

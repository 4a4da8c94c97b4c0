apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cortex
components: [../images]
resources: [cronjob.yaml]
configMapGenerator:
  - name: cortex-backup
    # The restore job refers to this name.
    options: {disableNameSuffixHash: true}
    literals:
      - CORTEX_BACKUP_TARGET=/backups/
      - CORTEX_BACKUP_KEEP=7

# Tests of backups in S3 storage start SeaweedFS themselves, and are skipped if it is unavailable.
.PHONY: seaweedfs

programs: seaweedfs

seaweedfs: environment
	@$(MAKE) --silent $(BIN)/weed || \
		echo "warning: continuing without SeaweedFS: install micromamba to test backups in S3 storage" >&2

$(BIN)/weed:
	$(call conda_create,.venv/seaweedfs,seaweedfs=4.18)
	ln -sf ../seaweedfs/bin/weed $@

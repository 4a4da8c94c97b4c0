# The prerequisites of the package, ARM and systemd tests. Everything is unpacked into .venv.
.PHONY: actionlint arm pythons

programs: actionlint arm pythons

actionlint: environment
	@command -v actionlint >/dev/null || $(MAKE) --silent .venv/actionlint/bin/actionlint || \
		echo "warning: continuing without actionlint: install it or micromamba to check the release workflow" >&2

.venv/actionlint/bin/actionlint:
	$(call conda_create,.venv/actionlint,actionlint)
	ln -sf ../actionlint/bin/actionlint $(BIN)/actionlint

pythons: environment
	@for version in 3.14 3.15; do $(MAKE) --silent .venv/pythons/$$version/bin/python || \
		echo "warning: continuing without Python $$version: install micromamba to test the package on it" >&2; done

.venv/pythons/%/bin/python:
	$(call conda_create,.venv/pythons/$*,python=$*)

arm: environment
	@$(MAKE) --silent .venv/arm64/ready 2>/dev/null || $(MAKE) --silent .venv/arm64/ready || \
		echo "warning: continuing without ARM: its test needs Debian's packages and micromamba" >&2

.venv/arm64/ready: scripts/unpack/unpack_arm64.sh .python-version
	echo "Unpacking Python for arm64 and QEMU into $(@D)"
	scripts/unpack/unpack_arm64.sh $(@D)
	touch $@

# What the tests of the package, of ARM and of the systemd unit need. All of it is unpacked into .venv.
.PHONY: actionlint arm pythons

test soak: actionlint arm
soak: pythons model

actionlint: environment
	@command -v actionlint >/dev/null || $(MAKE) --silent .venv/actionlint/bin/actionlint >/dev/null 2>&1 || \
		echo "going on without actionlint: install it or micromamba to check the release workflow" >&2

.venv/actionlint/bin/actionlint:
	$(call conda_create,.venv/actionlint,actionlint)
	ln -sf ../actionlint/bin/actionlint $(BIN)/actionlint

pythons: environment
	@for version in 3.11 3.12 3.13 3.14; do $(MAKE) --silent .venv/pythons/$$version/bin/python >/dev/null 2>&1 || \
		echo "going on without Python $$version: install micromamba to test the package on it" >&2; done

.venv/pythons/%/bin/python:
	$(call conda_create,.venv/pythons/$*,python=$*)

arm: environment
	@$(MAKE) --silent .venv/arm64/ready 2>/dev/null || $(MAKE) --silent .venv/arm64/ready || \
		echo "going on without ARM: its test needs Debian's packages" >&2

.venv/arm64/ready: scripts/unpack_arm64.sh
	scripts/unpack_arm64.sh $(@D)
	touch $@

# The smoke test also runs under Wine, with the real CPython for Windows. It is skipped without them.
.PHONY: wine powershell

programs: wine powershell

wine: environment
	@$(MAKE) --silent .venv/wine/ready || \
		echo "warning: continuing without Wine: testing Windows needs x86-64, Debian 12's packages and micromamba" >&2

.venv/wine/ready: scripts/unpack/unpack_wine.sh constraints.txt .python-version
	echo "Unpacking Wine and Python for Windows into $(@D) (1 GB)"
	scripts/unpack/unpack_wine.sh $(@D) $(BIN)/uv
	touch $@

# Most clients run hooks with PowerShell on Windows. Its Linux build parses commands in the same way.
powershell: environment
	@command -v pwsh >/dev/null || $(MAKE) --silent $(BIN)/pwsh || \
		echo "warning: continuing without PowerShell: install it or micromamba to test hook commands for Windows" >&2

$(BIN)/pwsh:
	$(call conda_create,.venv/powershell,powershell=7)
	printf '#!/bin/sh\nexport POWERSHELL_TELEMETRY_OPTOUT=1 POWERSHELL_UPDATECHECK=Off\nexec "%s" "$$@"\n' \
		"$(CURDIR)/.venv/powershell/bin/pwsh" >$@
	chmod +x $@

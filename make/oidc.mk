# The sign-in tests start a real OpenID Connect provider themselves, and are skipped if it is unavailable.
.PHONY: oidc-provider

programs: oidc-provider

OIDC_PROVIDER := oidc-provider@9.17.0

oidc-provider: environment
	@$(MAKE) --silent .venv/oidc/ready || \
		echo "warning: oidc-provider is missing: install Node.js 26 and npm to test sign-in" >&2

.venv/oidc/ready: make/oidc.mk
	echo "Installing $(OIDC_PROVIDER) into $(@D) with npm"
	npm install --prefix $(@D) --no-audit --no-fund --ignore-scripts --loglevel=error $(OIDC_PROVIDER)
	touch $@

# The compiler and the packages for the TypeScript examples in docs/guides.
.PHONY: typescript

programs: typescript

TYPESCRIPT := typescript@7.1.2 openapi-fetch@0.17.0 @types/node@26 \
	hono@5.0.9 @hono/node-server@2.2.0 ai@7.1.27 @ai-sdk/openai@4.0.145 zod@4.7.4
# It needs TypeScript 5 as a library, so it is installed apart from the rest, as npx does.
TYPE_GENERATOR := openapi-typescript@7.13.0
NPM_INSTALL := npm install --no-audit --no-fund --ignore-scripts --loglevel=error

typescript: environment
	@$(MAKE) --silent .venv/typescript/ready || \
		echo "warning: TypeScript is missing: install Node.js 26 and npm to test the generated client" >&2

.venv/typescript/ready: make/typescript.mk
	echo "Installing $(TYPESCRIPT) $(TYPE_GENERATOR) into $(@D) with npm"
	rm -rf $(@D)
	$(NPM_INSTALL) --prefix $(@D) $(TYPESCRIPT)
	$(NPM_INSTALL) --prefix $(@D)/global --global $(TYPE_GENERATOR)
	touch $@

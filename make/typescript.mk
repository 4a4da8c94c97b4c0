# The compiler and the packages for the TypeScript examples in docs/guides.
.PHONY: typescript

programs: typescript

TYPESCRIPT := typescript@5.9.3 openapi-typescript@7.13.0 openapi-fetch@0.17.0 @types/node@20 \
	hono@4.13.28 @hono/node-server@1.19.20 ai@7.1.24 @ai-sdk/openai@4.0.145 zod@4.7.2

typescript: environment
	@$(MAKE) --silent .venv/typescript/ready || \
		echo "warning: TypeScript is missing: install Node.js 20 and npm to test the generated client" >&2

.venv/typescript/ready: make/typescript.mk
	echo "Installing $(TYPESCRIPT) into $(@D) with npm"
	npm install --prefix $(@D) --no-audit --no-fund --ignore-scripts --loglevel=error $(TYPESCRIPT)
	touch $@

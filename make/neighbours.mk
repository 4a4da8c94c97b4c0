# Programs that people run next to Cortex. Their tests start them, and are skipped if they are unavailable.
.PHONY: bindfs litestream nginx

programs: bindfs litestream nginx

bindfs: environment
	@$(call unpack_program,bindfs,bindfs,shared folders)

nginx: environment
	@$(call unpack_program,nginx,nginx,a reverse proxy)

litestream: environment
	@$(MAKE) --silent $(BIN)/litestream || \
		echo "warning: continuing without Litestream: install micromamba to test replicated databases" >&2

$(BIN)/litestream:
	$(call conda_create,.venv/litestream,litestream=0.5.10)
	ln -sf ../litestream/bin/litestream $@

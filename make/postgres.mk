# The tests in tests/postgres start PostgreSQL and PgBouncer themselves, and are skipped if these are unavailable.
.PHONY: postgres

programs: postgres

postgres: environment
	@$(MAKE) --silent .venv/postgres/ready || echo "warning: PostgreSQL is missing: install micromamba to test it" >&2
	@$(call unpack_program,pgbouncer,pgbouncer,PostgreSQL behind a pooler)

.venv/postgres/ready:
	$(call conda_create,$(@D),postgresql=18 pgvector=0.8)
	touch $@

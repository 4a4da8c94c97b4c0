# The mirror is also tested against the engine of SurrealDB 3, which has a package of its own next to the SDK 2.
.PHONY: surrealdb

programs: surrealdb

surrealdb: environment
	@$(BIN)/python -m pip install --quiet --no-deps --only-binary :all: surrealdb-embedded==3.0.0b10 || \
		echo "warning: continuing without the engine of SurrealDB 3" >&2

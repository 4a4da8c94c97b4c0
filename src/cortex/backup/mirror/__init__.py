"""A copy of the facts and the code graph in SurrealDB, for graph queries."""

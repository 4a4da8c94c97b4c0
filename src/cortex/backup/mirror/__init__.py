"""A copy of facts and of the code graph in SurrealDB, for people who query graphs there."""

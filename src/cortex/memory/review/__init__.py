"""The review queue: facts that need a person's decision, and the record of those decisions."""

"""The review queue: what a person should look at, their decisions, and agents' proposals."""

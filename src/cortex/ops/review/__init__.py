"""The review queue: items for a person to check, their decisions, and agents' proposals."""

"""The review queue: items for a person to check, the decisions on them, and agents' proposals."""

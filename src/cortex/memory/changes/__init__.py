"""Changes to facts within a transaction, and the upkeep of their derived data."""

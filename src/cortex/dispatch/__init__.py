"""The catalog of operations, and the checks and routing that every request passes."""

"""The operations and steps of reviewed projects."""

"""Agent sessions, and the facts that hooks capture from them."""

"""The `ledger` suite (casting and verifying votes) and the `trust` suite (a simulation of the trust rules)."""

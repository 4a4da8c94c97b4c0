"""Trust in facts: votes, admission to reviewed projects, access, verification and checks."""

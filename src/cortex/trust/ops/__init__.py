"""The operations on votes, agents, people, admission and both ledgers."""

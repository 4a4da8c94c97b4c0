"""The vote ledger and everything computed from it: agents, their keys, votes and reputation."""

"""The record of recent agent sessions: which facts each was shown and which it changed, by id."""

"""Parsing of coding agent transcripts, shared by the hooks and the importers."""

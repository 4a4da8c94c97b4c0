"""What the hooks and the importers both know of the transcripts of coding agents."""

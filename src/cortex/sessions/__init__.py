"""Agent sessions: reading their transcripts, keeping their turns, and handing their work over."""

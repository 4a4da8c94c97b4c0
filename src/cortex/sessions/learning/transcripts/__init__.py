"""Digests of the transcripts that Claude Code, Codex and Gemini CLI keep of a project."""

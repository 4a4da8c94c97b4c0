"""Integration with clients such as Claude Code and Codex: installing Cortex into them, and running their hooks."""

"""Conversations: chat service exports, coding agent transcripts and message lists."""

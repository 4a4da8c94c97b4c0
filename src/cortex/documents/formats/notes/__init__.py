"""Markdown readers for rules, notes, vaults, decision records and Cortex's own exports."""

"""Reviewed projects: their policy, proposals, and the people whose votes count. See DESIGN.md."""

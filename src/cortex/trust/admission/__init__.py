"""Reviewed projects: their policy, their proposals, and the people whose votes count."""

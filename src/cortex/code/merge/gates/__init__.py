"""Checks that can reject the result of a line merge or a syntax tree merge."""

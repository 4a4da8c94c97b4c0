"""Briefings: what matters now, within a token budget, with duplicates folded."""

import importlib
from typing import TYPE_CHECKING

if not TYPE_CHECKING:  # it would let every name pass

    def __getattr__(name: str) -> object:
        """The types of a recall's answer, which programs imported from here when this was one module."""
        if name not in {"Briefing", "Recalled"}:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f"{__name__}.briefings"), name)

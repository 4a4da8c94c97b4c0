"""Permanent erasure: plan over the stores, apply to the places that hold text, scrub, report."""

"""The audit's rules, which find secrets, contradictions, junk and outdated facts."""

"""The intermediate form into which every language is lowered, and the builder that makes it."""

"""Output for models: compact text within a token budget, and the tools' schemas."""

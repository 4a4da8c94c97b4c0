"""The ways to a language model: a client without a window, an OpenAI-compatible URL, or a Python function."""

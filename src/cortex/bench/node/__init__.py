"""The `edge` suite, which load-tests servers that run in separate processes."""

"""The ways in which tests reach code through Django, Flask and FastAPI."""

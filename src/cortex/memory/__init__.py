"""Agent memory: facts with valid and recorded time, fact keys, threads, search and recall."""

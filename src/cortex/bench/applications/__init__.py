"""The `applications` suite: memory for many users, compared with mem0 and with LangGraph's SQLite store."""

"""The handlers of queries about code, which update a tree before they answer from it."""

"""The `retrieval` suite, which measures search quality on datasets with relevance labels."""

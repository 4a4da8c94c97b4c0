"""The requests to providers of models and embeddings: causes of failure, retries, and splitting refused batches."""

"""The REST face: routes made from the operations, files that travel with them, OpenAPI, health and metrics."""

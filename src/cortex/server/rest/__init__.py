"""The REST API: routes generated from operations, file transfer, OpenAPI, health and metrics."""

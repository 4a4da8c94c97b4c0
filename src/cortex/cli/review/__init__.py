"""The interactive review, which reads keys, applies decisions and draws pages."""

"""Pattern-based detection of credentials and personal data, which should not be stored."""

"""What should not be remembered: credentials and personal data, found in texts by their form."""

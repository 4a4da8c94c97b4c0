"""The sync runtime: rounds with peers, their scheduling, and the extra steps for devices."""

"""The server-rendered web dashboard for browsing, reviewing and verifying facts."""

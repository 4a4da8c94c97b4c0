"""The one reader of coding agents' sessions, for hooks, hand-overs, learning and imports."""

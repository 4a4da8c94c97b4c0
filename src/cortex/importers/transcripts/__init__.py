"""The one reader of coding agents' sessions, for hooks, hand-overs, `learn` and `import`. See DESIGN.md."""

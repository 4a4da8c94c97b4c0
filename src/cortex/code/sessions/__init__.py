"""Work sessions: an isolated tree for each agent, from its start to its merge."""

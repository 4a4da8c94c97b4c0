"""Running a workspace's shell commands in an isolated copy of a tree."""

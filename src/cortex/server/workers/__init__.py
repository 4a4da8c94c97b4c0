"""The parts of a server that runs in several processes."""

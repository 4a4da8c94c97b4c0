"""Keys of agents and of the admin, in files and in use."""

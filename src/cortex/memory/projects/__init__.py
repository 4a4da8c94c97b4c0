"""Projects, their names, and the databases that hold them."""

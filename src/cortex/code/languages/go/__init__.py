"""Go, with its modules and packages."""

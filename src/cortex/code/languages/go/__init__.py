"""Go support, including modules and packages."""

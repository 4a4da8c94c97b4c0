"""PHP, with namespaces, traits and the types of doc comments."""

"""PHP support, including namespaces, traits and types in doc comments."""

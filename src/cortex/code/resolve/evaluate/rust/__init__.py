"""The representation of Rust's types, and the lookup of their members."""

"""Type inference for Rust, which replaces the general evaluators of members, calls and containers."""

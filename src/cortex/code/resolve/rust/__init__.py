"""Rust's evaluators and its rules for guesses, which build on the general evaluators."""

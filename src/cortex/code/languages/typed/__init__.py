"""Statically typed languages, whose calls are resolved from declared types: Java, Kotlin, C#, Rust, C and C++."""

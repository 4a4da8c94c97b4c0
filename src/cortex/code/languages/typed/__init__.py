"""The languages whose calls follow from declared types: Java, Kotlin, C#, Rust, C and C++."""

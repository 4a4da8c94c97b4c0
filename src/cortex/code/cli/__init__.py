"""The commands of code memory that need more than an operation."""

"""Source files as syntax trees: their language, their encoding, and parsing within a time limit."""

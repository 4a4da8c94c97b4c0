"""Conversion of source files to syntax trees: language detection, decoding, and parsing within a time limit."""

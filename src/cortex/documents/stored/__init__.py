"""The records that tie stored facts to the files that they came from."""

"""Where facts meet code: citing units when a fact is written, and checking them when it is read."""

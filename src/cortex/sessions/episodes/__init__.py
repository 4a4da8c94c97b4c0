"""Episodes, which record how a piece of work went, and the patterns derived from them."""

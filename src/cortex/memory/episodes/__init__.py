"""Episodes, which say how a piece of work went, and the patterns that are drawn from them."""

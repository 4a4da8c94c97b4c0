"""The operations of a node that runs somewhere else, called as if its file were here."""

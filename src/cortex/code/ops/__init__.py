"""The operations of code memory and the text formats of their responses."""

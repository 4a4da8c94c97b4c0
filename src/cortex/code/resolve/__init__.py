"""The resolver, which finds calls, imports and other edges on demand from the intermediate representation."""

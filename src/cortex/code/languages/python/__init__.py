"""Python: its lowering into the intermediate form, and its rules for the resolver."""

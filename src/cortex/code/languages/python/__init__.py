"""Python support: lowering to the intermediate representation, and name resolution rules."""

"""Language support: lowering files to symbols and an intermediate representation, and name resolution rules."""

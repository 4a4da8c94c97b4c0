"""The merge of three syntax trees, node by node, which yields text."""

"""The three-way merge of whole trees, which hands single files to `cortex.code.merge`."""

"""The pages of code memory, which are imported when the first of them is opened."""

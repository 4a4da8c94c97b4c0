"""The three-way merge of one file, by lines and by syntax, as a pure function of its three versions."""

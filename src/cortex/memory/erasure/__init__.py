"""Planning and proving an erasure, and keeping erased text from returning."""

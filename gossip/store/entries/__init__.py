"""The contents of the table: an entry, its attributes, its value types, and the rules that order entries."""

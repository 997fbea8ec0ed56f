"""What the table holds: an entry, its attributes, its value types, and the rules that order entries."""

"""Parsers for what people type: addresses, numbers with units, names of JSON fields, and misspelled names."""

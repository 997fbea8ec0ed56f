"""Parsers for user input: addresses, sizes, durations and JSON field names; also suggestions for misspelled names."""

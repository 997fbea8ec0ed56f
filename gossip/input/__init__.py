"""Reads and checks the keys and values that people write, in a request's JSON or in a seed file. Knows no protocol."""

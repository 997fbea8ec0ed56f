"""Parses the parts of HTTP requests, and encodes responses: parameters, conditions, JSON and events."""

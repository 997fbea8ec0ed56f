"""RESP, the Redis protocol: parses requests and encodes replies."""

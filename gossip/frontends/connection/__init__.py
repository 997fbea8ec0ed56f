"""The connection that the Redis and memcached ports share: parsing, backpressure, memory limits and acks."""

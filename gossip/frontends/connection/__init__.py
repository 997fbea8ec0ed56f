"""What the Redis and memcached ports share: the event loop, parsing, backpressure, memory limits and acks."""

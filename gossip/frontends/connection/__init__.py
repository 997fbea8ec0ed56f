"""The event loop and the client connection of the Redis and memcached ports."""

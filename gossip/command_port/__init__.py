"""What the Redis port and the memcached port share: connections that answer commands instead of HTTP requests."""

"""The keyspace: the rules of the map that HTTP, Redis and memcached share."""

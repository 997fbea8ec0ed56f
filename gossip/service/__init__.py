"""The keyspace, and the other services that the HTTP, Redis and memcached front ends share."""

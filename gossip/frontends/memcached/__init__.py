"""The memcached port: a front end that parses memcached's text protocol, and runs the commands on the keyspace."""

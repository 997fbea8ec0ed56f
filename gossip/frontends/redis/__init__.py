"""The Redis port: a front end that parses RESP, runs the commands on the keyspace, and encodes the replies."""

"""The map as clients see it: the executor, which decides how each command runs, and the keyspace that it runs on."""

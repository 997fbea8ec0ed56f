"""The handlers of the Redis commands, one module for each data type, and the parts that they share."""

"""The resources of the node's container: its limits, and the memory that the process holds."""

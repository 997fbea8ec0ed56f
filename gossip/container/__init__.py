"""Reads the container's CPU and memory limits from its cgroups, and returns freed memory to the system."""

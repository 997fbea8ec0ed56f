"""A node's settings: their declarations, the defaults that its pod suggests, and warnings about them."""

"""A node's settings: their declarations, the defaults that its pod suggests, and warnings about them."""

PATH_NOT_CONTENT = "give the path of a file, not its content (the value may be a secret, so it is not shown)"
"""The advice for a setting that names no file. A `secretKeyRef` in a manifest sets a variable to a file's content."""

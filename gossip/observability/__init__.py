"""What a node records about itself: logs, metrics, and warnings before a limit is hit."""

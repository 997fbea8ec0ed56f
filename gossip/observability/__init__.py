"""A node's logging, its Prometheus metrics, and its warnings when 80 % of a limit is used."""

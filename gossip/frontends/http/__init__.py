"""The HTTP front end: endpoints for clients (the map, statistics), and for kubelets and Prometheus."""

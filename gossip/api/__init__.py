"""The HTTP front end: endpoints for clients (the map, statistics), for peers (exchanges) and for kubelets (health)."""

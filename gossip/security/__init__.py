"""Authentication of peers and clients: message signatures, TLS certificates and access tokens."""

"""The peer protocol's messages, their encoding, and the HTTP client that carries them."""

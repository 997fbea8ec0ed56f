"""Authentication of Redis and memcached clients by the tokens of CLIENT_TOKEN_FILE."""

import hmac
from collections.abc import Callable

type Tokens = Callable[[], tuple[bytes, ...]]
"""Returns the client tokens that are currently valid. An empty tuple means that authentication is off."""


class Login:
    """The authentication state of one client connection."""

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens
        self._token = b""
        """The token that the client authenticated with. It stops working when it is removed from the token file."""

    def is_valid(self) -> bool:
        """Whether the client may send commands: authentication is off, or the client's token is still valid."""
        tokens = self._tokens()
        return not tokens or self._token in tokens

    @property
    def is_required(self) -> bool:
        """Whether clients must authenticate, because the node has client tokens."""
        return bool(self._tokens())

    def accept(self, token: bytes) -> bool:
        """Authenticates the client with a token. Returns whether the token is valid or authentication is off."""
        tokens = self._tokens()
        # Every token is compared, each in constant time, so that latency reveals nothing about the valid tokens.
        matches = [hmac.compare_digest(token, valid) for valid in tokens]
        if any(matches):
            self._token = token
        return any(matches) or not tokens

    def reset(self) -> None:
        """Logs the client out."""
        self._token = b""

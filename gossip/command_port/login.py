"""Authentication of Redis and memcached clients by the tokens of CLIENT_TOKEN_FILE."""

import hmac
from collections.abc import Callable

Tokens = Callable[[], tuple[bytes, ...]]
"""Returns the tokens that are valid now. Clients need none if it is empty."""


class Login:
    """Whether a client may send commands."""

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens
        self._token = b""
        """The token that the client has sent. It may become invalid later."""

    def is_valid(self) -> bool:
        tokens = self._tokens()
        return not tokens or self._token in tokens

    @property
    def is_required(self) -> bool:
        return bool(self._tokens())

    def accept(self, token: bytes) -> bool:
        """Returns whether a token is valid, or none is needed. Only then, the client may send commands with it."""
        tokens = self._tokens()
        # compares all tokens, each in constant time, so that the response time reveals nothing
        matches = [hmac.compare_digest(token, valid) for valid in tokens]
        if any(matches):
            self._token = token
        return any(matches) or not tokens

    def reset(self) -> None:
        self._token = b""

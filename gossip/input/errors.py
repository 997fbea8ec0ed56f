"""Why input is refused. The message says what is wrong, and how to fix it."""


class InvalidInput(Exception):
    """A request's body or a seed file can't be used."""


class InputTooLarge(InvalidInput):
    """The input exceeds a limit."""

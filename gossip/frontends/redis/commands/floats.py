"""Decimal numbers for INCRBYFLOAT and HINCRBYFLOAT, parsed and formatted as Redis does.

The handlers import this module at their first use, because `decimal` would add 0.4 MiB to every idle node.
"""

from decimal import Context, Decimal

from gossip.frontends.redis.commands.arguments import FLOAT, MAX_FLOAT_BYTES, NOT_FLOAT
from gossip.frontends.redis.resp.replies import CommandError

_MAX_FLOAT = Decimal("1.18e4932")
"""The greatest number that Redis' floats, which are C's `long double`, can hold."""
_FLOAT_ARITHMETIC = Context(prec=MAX_FLOAT_BYTES, traps=[])


def parse_float(arg: bytes, error: str = NOT_FLOAT) -> Decimal:
    """Parses a decimal number, which may be infinite. Raises CommandError with the text `error`."""
    if len(arg) >= MAX_FLOAT_BYTES or not FLOAT.fullmatch(arg):
        raise CommandError(error)
    number = Decimal(arg.decode())
    if number.is_finite() and number.copy_abs() > _MAX_FLOAT:
        raise CommandError(error)
    return number


def add_floats(a: Decimal, b: Decimal) -> bytes:
    """Returns a sum as Redis formats it: with up to 17 decimal places, without exponent or trailing zeros.

    Raises CommandError if the sum is not finite.
    """
    total = _FLOAT_ARITHMETIC.add(a, b)
    if not total.is_finite() or total.copy_abs() > _MAX_FLOAT:
        raise CommandError("ERR increment would produce NaN or Infinity")
    text = f"{total:.17f}".rstrip("0").removesuffix(".")
    return b"0" if text == "-0" else text.encode()

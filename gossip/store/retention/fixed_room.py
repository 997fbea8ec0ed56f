"""Measures how near a large fixed kind (`kinds.py`) is to its first refusal, for the warnings before that limit.

The fixed values' *room* is the map without the kept values, the spared sessions and the reserve (`small_kinds.py`).
Under settings without these, it is the whole map.
"""


def fixed_room_fill(fixed: float, unclaimed: float, reserve: float) -> float:
    """Returns the fraction of their room that fixed values take. From 1 on, writes of a large kind are refused.

    The arguments are fractions of the map, as from `Capacity.fixed_fill` and `SmallKinds`.
    """
    # A kind may enter the reserve while it takes less than it leaves free. Assume that the fixed values are one kind.
    room = fixed + max(unclaimed - reserve, (unclaimed - fixed) / 2)
    return fixed / room if room > 0 else float(fixed > 0)

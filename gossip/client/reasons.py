"""The reason codes on which the client and the commands act, and the sentences that stand for them up to release 0.13.

The client imports nothing from the node, so it has its own part of `gossip.net.http.reasons` and `gossip.sync.compat`.
"""

HEADER = "gossip-reason"

ABSENT = "absent"
"""None of the keys has a value. Any other 404 means a wrong URL, such as the peer port."""
TOKEN_REQUIRED = "token-required"  # noqa: S105
INVALID_LINE = "invalid-line"
"""One line of an import is refused, and the sentence has its number."""
OLDER_NODE = "older-node"
"""The client port of an earlier release lacks the route. No node sends this code."""


def of_earlier_release(status: int, sentence: str) -> str:
    """Returns the reason code for an error that has none; empty if the sentence stands for none.

    Frozen: these are the words of released nodes, and don't follow this release's.
    """
    if sentence == "none of the keys asked for is in the map":
        return ABSENT
    if sentence.startswith("this node wants a token"):
        return TOKEN_REQUIRED
    if sentence.startswith("line "):
        return INVALID_LINE
    return OLDER_NODE if status == 404 and "/map" in sentence else ""  # the sentence lists the port's paths

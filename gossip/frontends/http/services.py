"""`ApiServices`, which gives HTTP endpoints access to the node's components, such as the store."""

from dataclasses import dataclass, field

from gossip.frontends.http.formats.events import EventEncoder
from gossip.frontends.http.ignored_input import IgnoredInput
from gossip.frontends.services import Services
from gossip.net.http.streaming import Streamer


@dataclass(kw_only=True)
class ApiServices(Services):
    """The first argument of each HTTP endpoint: the node's components, such as the store, plus those for streaming."""

    events: EventEncoder
    streamer: Streamer
    ignored_input: IgnoredInput = field(default_factory=IgnoredInput)

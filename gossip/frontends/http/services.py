"""The parts of a node that the map's HTTP handlers may use."""

from dataclasses import dataclass

from gossip.frontends.http.formats.events import EventEncoder
from gossip.frontends.services import Services
from gossip.net.http.streaming import Streamer
from gossip.observability.ignored_input import IgnoredInput


@dataclass(kw_only=True)
class ApiServices(Services):
    """The first argument of each HTTP handler of the map."""

    events: EventEncoder
    streamer: Streamer
    ignored_input: IgnoredInput

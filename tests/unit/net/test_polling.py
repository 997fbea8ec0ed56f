"""The selector behaves like epoll on each system."""

import socket
from contextlib import closing

from gossip.net.polling import READ, WRITE, new_selector


def test_socket_that_is_readable_and_writable_is_reported_once():
    ours, theirs = socket.socketpair()
    with ours, theirs, closing(new_selector()) as selector:
        selector.register(ours.fileno(), READ)
        theirs.send(b"x")
        assert selector.poll(30) == [(ours.fileno(), READ)]
        selector.modify(ours.fileno(), READ | WRITE)
        assert selector.poll(30) == [(ours.fileno(), READ | WRITE)]

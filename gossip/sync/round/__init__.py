"""The gossip *round*: each interval, a node syncs with one random peer, which repairs whatever pushes have missed.

In a *sync* (anti-entropy), two nodes compare their Merkle trees, and send each other the entries that differ. The
*initiator* sends the requests, as `POST /exchange`, and the *responder* answers them. Read in this order:

- `loop.py`: the thread that picks a peer for each round.
- `initiator.py`: carries the requests of one sync, within its time limits.
- `protocol.py`: what both nodes say, without I/O. `PeerProtocol._compare` shows a whole comparison.
- `metadata.py`: what each message says about its sender, such as its watermarks.
- `diff.py`: the rules by which a message is answered with the differences.
- `responder.py`: the other node, which also takes pushes.
"""

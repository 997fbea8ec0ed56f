"""The peer port: takes the messages of other nodes over HTTP, and passes them to `gossip.sync.round.responder`."""

"""`gossipcar demo`: starts nodes on this machine and shows how writes spread between them."""

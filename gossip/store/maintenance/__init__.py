"""Work on the whole store: the sweeper and its passes, clock repair, and garbage collector tuning."""

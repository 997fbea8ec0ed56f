"""An HTTP/1.1 server on `ThreadingHTTPServer`, with a thread for each connection. Start with `handler.py`.

The package knows nothing about the map. Only some error messages mention keys, to tell clients what to change.
"""

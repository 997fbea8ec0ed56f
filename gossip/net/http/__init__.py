"""An HTTP/1.1 server on top of `ThreadingHTTPServer`.

The package knows nothing about the map. Only some error messages mention keys, to tell clients what to change.
"""

"""Lua scripts on the Redis port: EVAL, EVALSHA and SCRIPT. Only `interpreter.py` needs the optional package lupa."""

"""The front ends: one package for each protocol that a node speaks, and what they share.

A front end parses a request, names its keys and its effect for the executor, and encodes the reply.
"""

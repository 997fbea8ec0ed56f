"""A node under attack, beside an honest peer and a normal client."""

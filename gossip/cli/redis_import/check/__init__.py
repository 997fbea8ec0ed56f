"""`gossipcar import --check`: says whether the workload of a running Redis fits Gossipcar, and with which settings.

`survey.py` reads the server into the record of `facts.py`. `verdict.py` judges that record, and does no I/O. It judges
by the node's own tables and limits, so that the two can't drift apart.
"""

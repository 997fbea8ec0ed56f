from gossip.bounded import BoundedDict


def test_new_key_beyond_the_limit_clears_the_dict() -> None:
    known: BoundedDict[str, int] = BoundedDict(2)
    known["a"], known["b"] = 1, 2
    known["a"] = 3
    assert known == {"a": 3, "b": 2}
    known["c"] = 4
    assert known == {"c": 4}

"""Generates random commands for sorted sets. About one in five has a mistake."""

import random

SCRIPT = "redis.setresp(tonumber(ARGV[1])) return {redis.pcall(ARGV[2], KEYS[1], unpack(ARGV, 3))}"
"""Runs a command on `KEYS[1]`. `ARGV` is the RESP version, the command's name, and its arguments after the key."""

_MEMBERS = ["", "a", "ab", "b", "B", "é", "10", "9", "a\r\nb", "nx", *(f"m{number}" for number in range(20))]
_SCORES = ["0", "-0", "1", "1", "2", "-1", "+3", "0.1", ".5", "5.", "1e3", "1E-3", "007", "inf", "+inf", "-Infinity"]
_SCORES += ["1798532950978.7595", "1798532902622", "9007199254740993", "1e19", "1.7e308", "-1.7e308", "5e-324"]
_BAD_SCORES = ["nan", "", " 1", "1 ", "x", "1_0", "1,5", "1e400", "1e-400", "1e", "--1", "(", "((1", "[1"]
_RANKS = ["0", "0", "1", "2", "5", "-1", "-1", "-2", "-10", "100", "9223372036854775807", "-9223372036854775808"]
_BAD_RANKS = ["", "x", "1.5", "+1", "9223372036854775808"]


def command(rng: random.Random) -> list[str]:
    """Returns a command's name, and its arguments after the key."""

    def mostly(valid, invalid):
        return rng.choice(invalid if rng.random() < 0.04 else valid)

    def member():
        return rng.choice(_MEMBERS)

    def members():
        return [member() for _ in range(rng.choice([1, 1, 2, 20]))]

    def score():
        return mostly(_SCORES, _BAD_SCORES)

    def bounds():
        return [rng.choice(["", "", "("]) + rng.choice([score(), score(), side]) for side in ("-inf", "+inf")]

    def ranks():
        return [mostly(_RANKS, _BAD_RANKS) for _ in range(2)]

    def options(*valid):
        limit = ["LIMIT", *ranks()]
        chosen = [mostly([*valid, ["withscores"]], [["REV"], ["BYSCORE"], limit[:2], ["BAD"], limit]) for _ in range(2)]
        return [word for option in chosen[: rng.randint(0, 2)] for word in option]

    def limit():
        return ["limit", mostly(["0", "1", "3"], ["-1", "x"]), rng.choice(["-1", "0", "1", "2", "100"])]

    def additions():
        flags = rng.choices(["NX", "xx", "GT", "LT", "CH", "ch", "INCR"], k=rng.choice([0, 0, 0, 1, 1, 2, 3]))
        added = [member()] if "INCR" in flags and rng.random() < 0.9 else members()
        return [*flags, *(word for each in added for word in (rng.choice(_SCORES), each)), *mostly([[]], [["1"]])]

    return rng.choice(
        [
            *(["ZADD", *additions()] for _ in range(7)),
            ["ZADD", score(), member()],
            ["ZINCRBY", score(), member()],
            ["ZREM", *members()],
            ["ZREMRANGEBYSCORE", *bounds()],
            ["ZREMRANGEBYRANK", *ranks()],
            ["ZCARD", *mostly([[]], [["x"]])],
            ["ZCOUNT", *bounds()],
            ["ZSCORE", member()],
            ["ZMSCORE", *members()],
            [rng.choice(["ZRANK", "ZREVRANK"]), member()],
            ["ZSCAN", mostly(["0"], ["x"]), *rng.choice([[], ["MATCH", "m?"], ["COUNT", "1000"], ["COUNT", "0"]])],
            ["ZRANGE", *ranks(), *options(["REV"])],
            ["ZRANGE", *bounds(), "BYSCORE", *options(limit())],
            ["ZRANGE", *reversed(bounds()), *options(limit()), "rev", "byscore"],
            ["ZREVRANGE", *ranks(), *options()],
            ["ZRANGEBYSCORE", *bounds(), *options(limit())],
            ["ZREVRANGEBYSCORE", *reversed(bounds()), *options(limit())],
        ]
    )

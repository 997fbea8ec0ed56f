"""Compares a request's query with the parameters of its route: corrects other spellings, and finds what is ignored.

Another spelling of a parameter counts: another letter case, `-` or camel case in place of `_`, or a switch without a
value. It stays ignored beside the documented spelling, or with an invalid value, because it may then be meant for
something else, such as a proxy. The original API's `k` has no other spelling.

A review depends neither on the values of `k` nor on those of unknown parameters, so the request cache keeps it for all
requests of a shape.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from itertools import chain, islice
from typing import NamedTuple
from urllib.parse import quote

from gossip.frontends.http.formats.url import decode
from gossip.frontends.http.parameters import FORMAT, SWITCH, Parameter
from gossip.net.http.parser import RequestHead
from gossip.observability.ignored_input import MAX_WARNINGS, MORE_IGNORED, shown
from gossip.parsing.spelling import fold, most_similar

_TTL_HEADERS = frozenset((b"ttl", b"x-ttl", b"x-ttl-seconds", b"x-expire", b"x-expires", b"x-expires-in", b"x-expiry"))

_find_names = re.compile(rb"(?:^|&)(format=[^&]*|[^&=]*=?)").findall
"""Returns each name with its `=`, and `format` with its value, too."""

_NUMBER = "[0-9][0-9.]*"
"""A cache buster without a name: a time, or a random fraction."""

_MAX_REVIEWED = 32
"""The most parameters of a query that are reviewed, besides repeatable ones. It bounds a review's time."""


class Problem(NamedTuple):
    """An ignored parameter."""

    text: str
    """For the client: names the parameter, and says what to write instead."""
    for_log: str
    """The text for the log and `doctor`, without a name that may be a key. Empty for a cache buster."""


def _problem(text: str) -> Problem:
    return Problem(text, text)


class Review(NamedTuple):
    """The result for one query."""

    corrections: dict[int, bytes]
    """The documented form of each `name=value` in another spelling, by its position; empty to drop it."""
    problems: list[Problem]

    def correct(self, query: bytes) -> bytes:
        """Returns the reviewed query, or one that differs only in its keys, in the documented spelling."""
        if not self.corrections:
            return query
        return b"&".join(self.corrections.get(index, pair) for index, pair in enumerate(query.split(b"&")))


class _Typed(NamedTuple):
    """A parameter as the client wrote it, decoded."""

    name: str
    value: str | None
    """None without a `=`."""


class QueryReviewer:
    """Reviews the queries of one route."""

    def __init__(self, parameters: Sequence[Parameter], is_read: bool) -> None:
        """If `is_read`, an unknown name that resembles no parameter counts as a cache buster."""
        self._parameters = {parameter.name: parameter for parameter in (*parameters, FORMAT)}
        self._by_fold = {fold(name): parameter for name, parameter in self._parameters.items() if name != "k"}
        self._plain = {b"", b"format=json", *(f"{each.name}=".encode() for each in parameters)}
        """The parameters that need no review if each occurs once, in the form of `_find_names`."""
        self._needs = [(f"{each.name}=".encode(), f"{each.needs}=".encode()) for each in parameters if each.needs]
        repeatable = [each.name for each in parameters if each.name == "k" or each.schema["type"] == "array"]
        self._repeatable = tuple(f"{name}=".encode() for name in repeatable)
        self._is_read = is_read
        known = "|".join("".join(f"{letter}[-_]*" for letter in fold(name)) for name in self._parameters)
        self._ignored = re.compile(rf"(?i)(?<![^&])(?:(?!(?:{known})=)([-.\w]+=)[^&]*|{_NUMBER}(?![^&]))".encode())
        """Matches a parameter whose name is no known one in any spelling, or a bare number. The group is `name=`."""
        self._cached_advice = lru_cache(maxsize=16)(self._advise)
        """A long head is reviewed for each request, and searching for a similar name would double its CPU."""

    def blank_ignored(self, query: bytes) -> bytes:
        """Returns the query with 0 for bare numbers and the values of unknown parameters. Its review is the same."""
        return self._ignored.sub(rb"\g<1>0", query)

    def review(self, head: RequestHead) -> Review | None:
        """Returns None if each parameter counts as it is written, and no header is meant as the parameter `ttl`."""
        review = self._review_query(head.query) if head.query else None
        if "ttl" not in self._parameters or _TTL_HEADERS.isdisjoint(head.headers):
            return review
        corrections, problems = review or Review({}, [])
        name = min(_TTL_HEADERS.intersection(head.headers)).decode()
        return Review(corrections, [_problem(f"the header {shown(name)} is ignored; write ttl=<seconds>"), *problems])

    def _review_query(self, query: bytes) -> Review | None:
        names = _find_names(query)
        distinct = {*names}
        is_plain = distinct <= self._plain and len(distinct) == len(names)
        if is_plain and all(needed in distinct for name, needed in self._needs if name in distinct):
            return None
        typed = self._to_review(query)
        documented = {each.name for each in typed.values() if self._is_documented(each)}
        documented |= {name[:-1].decode() for name in distinct.intersection(self._repeatable)}
        counted: dict[int, _Typed] = {}
        for index, each in typed.items():
            if self._is_documented(each):
                counted[index] = each
            elif (respelled := self._respell(each)) and respelled.name not in documented:
                counted[index] = respelled
        corrections = {
            index: f"{counted[index].name}={quote(counted[index].value or '')}".encode() if index in counted else b""
            for index, each in typed.items()
            if counted.get(index) != each and (index in counted or each.name in self._parameters)
        }
        ignored = {each.name: each for index, each in typed.items() if each.name and index not in counted}
        explained = (self._explain(each, documented) for each in ignored.values())
        problems = [*islice(chain(self._without_effect([*counted.values()]), explained), MAX_WARNINGS + 1)]
        if len(problems) > MAX_WARNINGS:
            problems[-1] = Problem(MORE_IGNORED, "")
        return Review(corrections, problems) if corrections or problems else None

    def _to_review(self, query: bytes) -> dict[int, _Typed]:
        """Returns the parameters by their position, without the repeatable ones in their documented spelling."""
        pairs = enumerate(query.split(b"&"))
        others = (
            (index, pair.partition(b"=")) for index, pair in pairs if pair and not pair.startswith(self._repeatable)
        )
        return {
            index: _Typed(decode(name), decode(value) if equals else None)
            for index, (name, equals, value) in islice(others, _MAX_REVIEWED)
        }

    def _is_documented(self, typed: _Typed) -> bool:
        parameter = self._parameters.get(typed.name)
        if parameter is FORMAT:
            return FORMAT.allows(typed.value or "")
        return parameter is not None and not (parameter.schema is SWITCH and typed.value is None)

    def _respell(self, typed: _Typed) -> _Typed | None:
        """Returns the documented form of another spelling with a valid value; otherwise None."""
        parameter = self._by_fold.get(fold(typed.name))
        if parameter is None or not typed.name[0].isalpha():  # `_n` is a cache buster
            return None
        value = "1" if parameter.schema is SWITCH and typed.value is None else typed.value or ""
        value = value.lower() if parameter is FORMAT else value
        return _Typed(parameter.name, value) if parameter.allows(value) else None

    def _without_effect(self, counted: Sequence[_Typed]) -> Iterator[Problem]:
        """Yields the problems of valid parameters that lack another one, or that a repetition overrides."""
        for name, parameter in self._parameters.items():
            values = {each.value for each in counted if each.name == name}
            if values and parameter.needs and not any(each.name == parameter.needs for each in counted):
                yield _problem(f"the parameter {shown(name)} is ignored without {parameter.needs}")
            elif len(values) > 1 and name != "k" and parameter.schema["type"] != "array":
                yield _problem(f"the parameter {shown(name)} is repeated; give it once")

    def _explain(self, ignored: _Typed, documented: Collection[str]) -> Problem:
        """`documented` has the parameters that the query has in their documented spelling."""
        is_number = ignored.value is None and re.fullmatch(_NUMBER, ignored.name)
        start = "a number without a name is ignored" if is_number else f"the parameter {shown(ignored.name)} is ignored"
        parameter = self._by_fold.get(fold(ignored.name))
        if parameter and parameter.name in documented:
            return _problem(f"{start}, because the query also has {parameter.name}=<value>")
        if parameter:
            valid = "json or format=text" if parameter is FORMAT else "<a valid value>"
            return _problem(f"{start}; write {parameter.name}={valid}")
        if advice := self._cached_advice(fold(ignored.name)[:40]):
            return _problem(f"{start}; {advice}")
        advice = f"this route takes {', '.join(self._parameters)}"
        if ignored.value is not None:
            return Problem(f"{start}; {advice}", "" if self._is_read else f"{start}; {advice}")
        advice = f"if it is part of a value, write & as %26; {advice}"
        return Problem(f"{start}; {advice}", "" if self._is_read else f"a parameter without = is ignored; {advice}")

    def _advise(self, name: str) -> str:
        """Returns what to write instead of an unknown parameter, given its folded name; empty without an idea."""
        # `amp;` is left of an `&amp;` that was copied from HTML.
        names = {fold(each): each for each in self._parameters}
        similar = most_similar(name.removeprefix("amp;"), names, cutoff=0.66)
        return f"did you mean {names[similar]}?" if similar else ""

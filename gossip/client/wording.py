"""Makes errors name the caller's own class and argument, instead of a shared base class or an HTTP parameter."""

import re
from collections.abc import Callable
from functools import update_wrapper
from types import FunctionType
from typing import Any, cast

_ARGUMENTS = {
    "line": "first_line",
    "timeout": "wait_timeout",
    "Content-Type": "content_type",
    "If-Match": "if_match",
    "Last-Event-ID": "since",
}
"""The Python argument for each query parameter and header that has another name."""

_SUBJECT = re.compile(r"[\w-]+(?= must be | has an ETag )|the parameter '(\w+)'")
"""The parameter or header with which a node's sentence begins."""


def as_method_of[Function: Callable[..., Any]](class_name: str, module: str, function: Function) -> Function:
    """Returns a copy of `function` with the qualified name `<class_name>.<name>`, in `module`.

    Python puts that name into a TypeError about arguments, and both clients share the original function.
    """
    copy = FunctionType(function.__code__, function.__globals__, None, function.__defaults__, function.__closure__)
    update_wrapper(copy, function)
    copy.__kwdefaults__ = function.__kwdefaults__
    copy.__module__, copy.__qualname__ = module, f"{class_name}.{function.__name__}"
    return cast(Function, copy)


def in_python_terms(sentence: str) -> str:
    """Returns a node's refusal or warning with the Python argument's name. A value that it quotes stays as it is."""
    subject = _SUBJECT.match(sentence)
    if not subject:
        return sentence
    parameter = subject[1] or subject[0]
    argument = _ARGUMENTS.get(parameter, parameter)
    return sentence.replace(parameter, argument, 1).replace(f"for example {parameter}=", f"for example {argument}=", 1)

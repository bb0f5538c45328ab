"""No code decides by the text of a message; see "Messages" in STYLE.md.

The check finds the common violations: a comparison with a phrase, and a search in a message or in
the string of an exception. It follows constants by their names, but not variables.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.harness.sources import name_of, sources

TRANSLATORS = {
    "agent/runtime/podman/error_messages.py": "Podman",
    "agent/sandbox/error_line.py": "the programs of tasks",
    "master/api/validation_errors.py": "msgspec",
    "master/recovery/encryption.py": "pyrage",
    "master/registry/jobs/history.py": "stored errors of updates",
    "master/migrations/records.py": "older snapshots",
    "replication/transport/tls_channel.py": "OpenSSL, between masters",
    "trimast/jobs/failure_causes.py": "dynamic loaders",
    "trimast/mesos/protocol_messages.py": "the protocol of Mesos",
    "trimast/model/jobs/cron.py": "cronsim",
    "trimast/net/client/coroutine_thread.py": "asyncio",
    "trimast/process/uv_messages.py": "uv",
    "trimast/stores/bucket_errors.py": "the client of buckets",
    "trimast/stores/errors.py": "OpenSSL, toward stores",
}
"""The modules that may read messages, and whose messages they translate."""
OTHER_PHRASES = {
    "trimast/cli/job/option_generator.py": "defaults in docstrings",
    "trimast/cli/proxy.py": "an HTTP header",
    "trimast/slurm/guide.py": "a marker in a document",
}
"""The modules that look for a phrase in something other than a message."""
WORDING = {("trimast/dask/job.py", "line not in str(error)")}
"""The comparisons that only keep a message from saying the same thing twice."""

PHRASE = re.compile(r"[A-Za-z]:? [a-z]{2}")
PHRASE_CONSTANT = re.compile(rf'^([A-Z_]+)(?:: Final)? = [(\s]*f?"[^"\n]*{PHRASE.pattern}', re.M)
MESSAGE = re.compile(
    r"(str\((\w*error|exc)\)|[\w.]*(\.message|\.held|reason|detail|error|details\(\)))"
    r"(\.lower\(\))?"
)
STRING_SEARCHES = {"startswith", "endswith", "removeprefix", "removesuffix", "find"}
STRING_SEARCHES |= {"partition", "rpartition", "split", "rsplit"}
PATTERN_SEARCHES = {"search", "match", "fullmatch", "findall"}


def is_phrase(node: ast.expr, constants: set[str]) -> bool:
    match node:
        case ast.Constant(value=str(text)):
            return PHRASE.search(text) is not None
        case ast.Name(id=name):
            return name in constants
        case ast.Tuple(elts=parts) | ast.Set(elts=parts) | ast.JoinedStr(values=parts):
            return any(is_phrase(part, constants) for part in parts)
        case ast.FormattedValue():
            return is_phrase(node.value, constants)
        case _:
            return False


def is_message(node: ast.expr) -> bool:
    return MESSAGE.fullmatch(ast.unparse(node)) is not None


def is_violation(node: ast.expr, constants: set[str]) -> bool:
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[text]) if is_message(text):
            return True
        case ast.Compare(ops=[ast.Eq() | ast.NotEq() | ast.In() | ast.NotIn()]):
            return any(is_phrase(side, constants) for side in (node.left, *node.comparators))
        case ast.Call(func=ast.Attribute(value=text, attr=method), args=[needle, *_]):
            if method in STRING_SEARCHES:
                return is_message(text) or is_phrase(needle, constants)
            return method in PATTERN_SEARCHES and any(map(is_message, node.args))
        case _:
            return False


def find_violations(source: str, shared_constants: set[str]) -> Iterator[str]:
    constants = shared_constants | set(PHRASE_CONSTANT.findall(source))
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare | ast.Call) and is_violation(node, constants):
            yield f"{node.lineno}: {ast.unparse(node)}"


def test_only_translators_read_messages() -> None:
    modules = {name_of(path): path.read_text(encoding="utf-8") for path in sources()}
    constants = PHRASE_CONSTANT.findall("\n".join(modules.values()))
    shared_constants = {name for name in constants if not name.startswith("_")}
    exempt = TRANSLATORS.keys() | OTHER_PHRASES.keys()
    assert exempt <= modules.keys()
    violations = [
        f"{name}:{violation}"
        for name, source in modules.items()
        if name not in exempt
        for violation in find_violations(source, shared_constants)
        if (name, violation.partition(": ")[2]) not in WORDING
    ]
    assert not violations, "use a code or a field instead:\n" + "\n".join(violations)


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("job.held == SET_ASIDE", 1),
        ('_GONE = "is gone"\n_GONE in text', 1),
        ('row.reason.partition("; ")', 1),
        ('"full" in str(error).lower()', 1),
        ("re.search(pattern, error.details())", 1),
        ("update.reason is StatusReason.GC_ERROR", 0),
        ('path.startswith("/")', 0),
    ],
)
def test_the_check_tells_messages_from_data(source: str, count: int) -> None:
    assert len(list(find_violations(source, {"SET_ASIDE"}))) == count

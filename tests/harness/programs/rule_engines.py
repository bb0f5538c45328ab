"""Runs test cases in the format of promtool with each program that evaluates the alerts."""

import copy
import json
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from trimast.model.units import duration_ms

NEW_PROGRAMS: Final = Path(sys.prefix) / "monitoring" / "usr" / "bin"
"""Prometheus 3 and a recent VictoriaMetrics, which `make test-long` unpacks."""

Document = dict[str, Any]


def check_with_promtool(
    program: str | Path, rules: Document, suite: Document, directory: Path
) -> None:
    _run([program, "test", "rules", *_write_cases(directory, rules, suite)])


def check_with_vmalert(rules: Document, suite: Document, directory: Path) -> None:
    interval_ms = duration_ms(suite.get("evaluation_interval", "1m"))
    cases = [_translate_case(case, rules, interval_ms) for case in suite["tests"]]
    paths = _write_cases(directory, rules, suite | {"tests": cases})
    _run([NEW_PROGRAMS / "vmalert-tool", "unittest", *(f"--files={path}" for path in paths)])


ENGINES: Final[Mapping[str, Callable[[Document, Document, Path], None]]] = {
    "prometheus2": partial(check_with_promtool, "promtool"),
    "prometheus3": partial(check_with_promtool, NEW_PROGRAMS / "promtool"),
    "vmalert": check_with_vmalert,
}
"""Each takes the rules, the test cases and a directory, and fails unless all cases pass."""


def _select_rules(rules: Document, case: Document) -> Document:
    """Return the rules of the alerts that a case checks, and those that all alerts share."""
    if case.get("promql_expr_test") or case.get("metricsql_expr_test"):
        return rules
    wanted = {None, *(check["alertname"] for check in case["alert_rule_test"])}
    groups = [
        group | {"rules": [rule for rule in group["rules"] if _alert_of(rule) in wanted]}
        for group in rules["groups"]
    ]
    return {"groups": [group for group in groups if group["rules"]]}


def _alert_of(rule: Document) -> str | None:
    name: str | None = rule.get("alert") or rule.get("labels", {}).get("alertname")
    return name


def _translate_case(case: Document, rules: Document, interval_ms: int) -> Document:
    """Return a case in the format of vmalert-tool."""
    case = copy.deepcopy(case)
    group_of = {
        _alert_of(rule): group["name"] for group in rules["groups"] for rule in group["rules"]
    }
    for check in case.get("alert_rule_test", ()):
        check["groupname"] = group_of[check["alertname"]]
        if check.get("exp_alerts"):
            # vmalert sees a recorded series, and its value, one evaluation later.
            check["eval_time"] = f"{duration_ms(check['eval_time']) + interval_ms}ms"
    case["metricsql_expr_test"] = case.pop("promql_expr_test", [])
    return case


def _write_cases(directory: Path, rules: Document, suite: Document) -> Iterator[Path]:
    """Yield a file for each case, with only the rules that it needs. That saves minutes."""
    for number, case in enumerate(suite["tests"]):
        needed_rules = _select_rules(rules, case)
        rules_path = directory / f"rules-{number}.yml"
        rules_path.write_text(json.dumps(needed_rules))
        selection = {
            "rule_files": [str(rules_path)],
            "group_eval_order": [group["name"] for group in needed_rules["groups"]],
            "tests": [case],
        }
        case_path = directory / f"case-{number}.yml"
        case_path.write_text(json.dumps(suite | selection))
        yield case_path


def _run(command: list[str | Path]) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr

"""What a fault must cause: an alert that fires, or a line of `doctor` that warns or fails."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from regions import report

from .cluster import Cluster
from .lab import eventually
from .replay import RULES, STEP_S, Replay

Action = Callable[[], object]

_known = set(RULES)
_tested: set[str] = set()


@dataclass(frozen=True)
class Alert:
    name: str
    # The real time since the break is stretched to this long. If 0, the broken state is held for the rule's `for`.
    lasting_s: int = 0


@dataclass(frozen=True)
class Doctor:
    # "CHECK" or "CHECK/ITEM".
    name: str
    pattern: str = ""
    options: tuple[str, ...] = ()
    # The results that report the fault.
    results: tuple[str, ...] = ("warn", "fail")


@contextmanager
def fault(
    cluster: Cluster, title: str, *expected: Alert | Doctor, traffic: Action = lambda: None, is_broken: bool = False
) -> Iterator[Callable[..., None]]:
    """Requires that nothing of `expected` is reported before and after the block, and all of it when the block calls the yielded
    function. That function takes an action to repeat while it waits. `traffic` is repeated in all three phases. With `is_broken`,
    the cluster was created with the fault."""
    report(title)
    alerts = [AlertWatch(cluster, item) for item in expected if isinstance(item, Alert)]
    lines = [item for item in expected if isinstance(item, Doctor)]
    was_reported = False

    def cleared() -> None:
        for alert in alerts:
            alert.wait_until_quiet(traffic)
        if lines:
            eventually(lambda: require_lines(cluster, lines, traffic, are_reported=False))

    def reported(action: Action = lambda: None) -> None:
        nonlocal was_reported
        for alert in alerts:
            alert.wait_until_firing(lambda: (action(), traffic()))
        if lines:
            eventually(lambda: require_lines(cluster, lines, lambda: (action(), traffic()), are_reported=True))
        was_reported = True

    if not is_broken:
        cleared()
    yield reported
    assert was_reported, "the scenario did not wait for the report"
    cleared()
    _tested.update(item.name for item in expected)


def stays_quiet(cluster: Cluster, title: str, alert: str, traffic: Action) -> None:
    """Requires that `traffic`, which is harmless, does not raise the alert."""
    report(f"no alert: {title}")
    AlertWatch(cluster, Alert(alert)).wait_until_quiet(traffic)


def untested() -> list[str]:
    # Only another binary clears the warning about an unoptimized build.
    return sorted(_known - _tested - {"checklist/build"})


class AlertWatch:
    """The history of one alert during one fault."""

    def __init__(self, cluster: Cluster, alert: Alert) -> None:
        self.cluster, self.alert, self.history = cluster, alert, Replay(alert.name)

    def wait_until_quiet(self, traffic: Action) -> None:
        def attempt() -> Replay:
            # An alert also clears when its node stops reporting.
            assert all(node.scrape()["up"] for node in self.cluster.nodes), "a node is down"
            replay = self.history.hold(self.history.scrape(self.cluster), STEP_S)
            traffic()
            replay = replay.stretch(replay.scrape(self.cluster), replay.window_s + replay.pending_s + STEP_S)
            assert not replay.fires(), f"{self.alert.name} fires: {replay}"
            return replay

        self.history = eventually(attempt)

    def wait_until_firing(self, traffic: Action) -> None:
        latest = self.history

        def attempt() -> Replay:
            nonlocal latest
            traffic()
            scrape = self.history.scrape(self.cluster)
            if self.alert.lasting_s:
                replay = self.history.stretch(scrape, self.alert.lasting_s, ages=True)
                if not replay.fires():
                    # The time since the last attempt has no healthy start, and has the series that the fault created.
                    replay = latest.stretch(scrape, self.alert.lasting_s, ages=True)
                latest = self.history.hold(scrape, 0)
            else:
                replay = self.history.hold(scrape, self.history.pending_s)
            assert replay.fires(), f"{self.alert.name} does not fire: {replay}"
            return replay

        self.history = eventually(attempt)


def require_lines(cluster: Cluster, lines: list[Doctor], traffic: Action, are_reported: bool) -> None:
    traffic()
    outputs = {options: doctor(cluster, *options) for options in {line.options for line in lines}}
    for line in lines:
        findings = [finding for finding in outputs[line.options] if line.name in (finding["check"], line_name(finding))]
        results = line.results if are_reported else ("warn", "fail")
        problems = [finding["message"] for finding in findings if finding["result"] in results]
        is_reported = any(re.search(line.pattern, message) for message in problems)
        assert is_reported == are_reported, f"{line} is {'reported' if is_reported else 'not reported'}: {findings}"
        # A line also disappears when `doctor` stops before its check.
        credential = [finding["result"] for finding in outputs[line.options] if finding["check"] == "credential"]
        assert are_reported or {"ok", "warn"} & set(credential), f"doctor stopped early: {outputs[line.options]}"


def doctor(cluster: Cluster, *options: str) -> list[dict[str, Any]]:
    result = cluster.try_cli("doctor", "--production", "--json", *options)
    findings = [json.loads(line) for line in result.stdout.splitlines()]
    assert findings, result.stderr
    assert result.returncode != 0 or all(finding["result"] != "fail" for finding in findings), "doctor failed, but exited with 0"
    _known.update(line_name(finding) for finding in findings if finding["result"] not in ("manual", "skip"))
    return findings


def line_name(finding: dict[str, Any]) -> str:
    return "/".join(filter(None, (finding["check"], finding["item"])))

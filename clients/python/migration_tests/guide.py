"""Ties each row of a migration guide to one scenario, which runs on the peer and on MortarMQ."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import mortarmq

Scenario = Callable[[Any], object]


class Guide:
    def __init__(self, name: str) -> None:
        self.text = (Path(__file__).parents[3] / "docs/guide" / name).read_text()
        #: For each subject that has a scenario, whether both outcomes are equal.
        self.tested: dict[str, bool] = {}

    def app(self) -> mortarmq.App:
        """Return the app of the guide's first block, which has the peer's defaults."""
        names: dict[str, Any] = {}
        exec(self.text.split("```python")[1].partition("```")[0], names)  # noqa: S102
        return names["app"]

    def rows(self) -> dict[str, bool]:
        """Return for each subject whether its row says that there is no difference."""
        tables = [block for block in self.text.split("\n\n") if block.startswith("| subject |")]
        lines = [line for table in tables for line in table.splitlines()[2:]]
        return {line.split("|")[1].strip(): line.endswith("| none |") for line in lines}

    def same(self, subject: str, outcome: object) -> Callable[[Scenario], Scenario]:
        return self.pin(subject, peer=outcome, ours=outcome)

    def pin(self, subject: str, *, peer: object, ours: object) -> Callable[[Scenario], Scenario]:
        """Turn a scenario into a test of what it returns for the fixture `side`."""
        self.tested[subject] = peer == ours

        def decorate(scenario: Scenario) -> Scenario:
            def test(side: Any) -> None:
                outcome, expected = scenario(side), peer if side.is_peer else ours
                assert outcome == expected, f"{subject}: got {outcome!r}, expected {expected!r}"

            return test

        return decorate

"""The answers of `Job.patched`, which tell the runs from before a change from later ones."""

from __future__ import annotations

from .run import Run

_PATCHES_MAX = 256


class Patches:
    """Answers at once, and saves its answers before the run goes on to anything new."""

    def __init__(self, run: Run) -> None:
        self._run = run
        saved = run.job.saved.patches
        self.answers = {patch["name"]: bool(patch["value"]) for patch in saved}
        self._unsaved: dict[str, bool] = {}
        #: The true answers that this run has not asked for. Code from before a patch never does.
        self.owed = {p["name"] for p in saved if p["value"] and not p.get("waived")}
        self.owed -= run.job.retired_patches

    def ask(self, name: str, is_replaying: bool) -> bool:
        self.owed.discard(name)
        if name not in self.answers:
            if len(self.answers) >= _PATCHES_MAX:
                cure = "retire old ones, and do not make their names from data"
                raise ValueError(f"a workflow may have {_PATCHES_MAX} patches: {cure}")
            self._unsaved[name] = self.answers.setdefault(name, not is_replaying)  # threads race
        return self.answers[name]

    async def save(self) -> None:
        for name, value in list(self._unsaved.items()):
            await self._run.post("/step", {"action": "patch", "name": name, "value": value})
            self._unsaved.pop(name, None)

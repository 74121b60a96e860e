"""The answers of `Job.patched`, which tell the runs from before a change from later ones."""

from __future__ import annotations

from .run import Run

_PATCHES_MAX = 256


class Patches:
    """Answers at once, and saves its answers before the run goes on to anything new."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self.answers: dict[str, bool] = {}
        self._unsaved: dict[str, bool] = {}
        #: The true answers that this run has not asked for. Code from before a patch never does.
        self.owed: set[str] = set()
        #: The retired patches whose old paths the job needs.
        self.retired_early: list[str] = []
        retired = run.job.retired_patches
        for patch in run.job.saved.patches:
            name, answer = patch["name"], bool(patch["value"])
            self.answers[name] = answer
            if patch.get("waived"):
                continue
            if answer and name not in retired:
                self.owed.add(name)
            elif not answer and name in retired:
                self.retired_early.append(name)
        # This code has only their new paths, and so a worker that still has both must take those.
        for name in sorted(retired):
            if name not in self.answers:
                self.answers[name] = self._unsaved[name] = True

    def ask(self, name: str, is_replaying: bool) -> bool:
        self.owed.discard(name)
        if name not in self.answers:
            if len(self.answers) >= _PATCHES_MAX:
                cure = "drop old names from retired_patches, and make no name from data"
                raise ValueError(f"a workflow may have {_PATCHES_MAX} patches: {cure}")
            self._unsaved[name] = self.answers.setdefault(name, not is_replaying)  # threads race
        return self.answers[name]

    async def save(self) -> None:
        for name, value in list(self._unsaved.items()):
            fields = {"action": "patch", "name": name, "value": value}
            if name in self._run.job.retired_patches:
                fields["waived"] = True
            await self._run.post("/step", fields)
            self._unsaved.pop(name, None)

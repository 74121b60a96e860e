"""Starts the agent for one tenant, lets you decide on its tool calls, and prints its text."""

from mortarmq import StreamEvent
from support import answer

job = answer.options(key="acme").publish("My lamp is broken.")
chunks: list[StreamEvent] = []
decided: set[str] = set()
for event in job.stream():
    event.apply(chunks)
    if event.key == "questions":
        for name in sorted(event.value.keys() - decided):
            decided.add(name)
            job.signal(name, input(f"Allow {event.value[name]}? ") == "y")
print("".join(chunk.value for chunk in chunks).strip())

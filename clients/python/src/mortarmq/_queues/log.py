"""The lines that one run of a job adds to its history."""

from __future__ import annotations

# With the line between them, both stay within the broker's 16 KiB.
_HEAD_BYTES = _TAIL_BYTES = (8 << 10) - 32


class RunLog:
    """Keeps the start and the end. Threads need no lock: each change of the bytes is atomic."""

    def __init__(self) -> None:
        self._data = bytearray()
        #: All bytes so far, also those that are left out.
        self.written = 0

    def add(self, line: bytes) -> None:
        self._data.extend(line)
        self.written += len(line)
        del self._data[_HEAD_BYTES:-_TAIL_BYTES]

    def size(self) -> int:
        return len(self._data)

    def text(self) -> str:
        written, data = self.written, bytes(self._data)
        if written > len(data):
            gap = b"\n[... %d bytes left out ...]\n" % (written - len(data))
            data = data[:_HEAD_BYTES] + gap + data[_HEAD_BYTES:]
        return data.decode(errors="ignore")  # the gap may split a character

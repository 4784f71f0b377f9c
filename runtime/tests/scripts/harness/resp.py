"""A RESP2 client. A simple string is returned as `str`, and a bulk string as `bytes`."""

import contextlib
import socket
import ssl
from collections.abc import Sequence


class ErrorReply(Exception):
    """An error reply. `Client.call` raises it; `Client.pipeline` and `Client.read` return it."""


Reply = str | bytes | int | list | ErrorReply | None


def as_bytes(word: object) -> bytes:
    """Returns bytes unchanged, and anything else as text."""
    return word if isinstance(word, bytes) else str(word).encode()


def encode(words: Sequence[object]) -> bytes:
    """Returns the request for one command."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in map(as_bytes, words))


class Client(contextlib.ExitStack):
    """One connection, which is closed at the end of a `with` block."""

    def __init__(self, address: tuple[str, int], timeout: float | None = 60, tls: ssl.SSLContext | None = None) -> None:
        super().__init__()
        self.socket = self.enter_context(socket.create_connection(address, timeout))
        if tls:
            self.socket = self.enter_context(tls.wrap_socket(self.socket))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.enter_context(self.socket.makefile("rb"))

    def call(self, *words: object) -> Reply:
        """Sends one command, and returns its reply."""
        [reply] = self.pipeline([words])
        if isinstance(reply, ErrorReply):
            raise reply
        return reply

    def pipeline(self, commands: Sequence[Sequence[object]]) -> list[Reply]:
        """Sends all commands at once, and returns their replies."""
        self.socket.sendall(b"".join(map(encode, commands)))
        return [self.read() for _ in commands]

    def allow_overlap(self) -> None:
        """Lets pipelined commands on different keys run at the same time. Redis and earlier releases refuse that."""
        self.pipeline([["Q.OVERLAP"]])

    def read(self) -> Reply:
        """Returns the next reply."""
        line = self.replies.readline()
        kind, text = line[:1], line[1:-2].decode(errors="replace")
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        if kind not in b"$*":
            return {b"+": str, b"-": ErrorReply, b":": int}[kind](text)
        if (length := int(text)) < 0:
            return None
        if kind == b"*":
            return [self.read() for _ in range(length)]
        if len(value := self.replies.read(length + 2)) < length + 2:
            raise ConnectionError("the server closed the connection within a reply")
        return value[:-2]

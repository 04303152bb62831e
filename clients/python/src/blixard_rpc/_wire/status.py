"""The outcome of a call."""

from typing import NamedTuple

from grpc import StatusCode


class Entry(NamedTuple):
    """An entry of metadata. The value is `bytes` if the key ends in `-bin`."""

    key: str
    value: str | bytes

    def __repr__(self) -> str:
        return f"Entry(key={self.key!r}, value=...)"


class Status(NamedTuple):
    """The code, message and trailing metadata with which a call has ended."""

    code: StatusCode
    message: str = ""
    trailers: tuple[Entry, ...] = ()
    not_accepted: bool = False

    def debug_error_string(self) -> str:
        return "" if self.code is StatusCode.OK else f"{self.code.name}:{self.message}"


class StatusError(Exception):
    """Ends a call. The channels convert it to a `grpc.RpcError`."""

    def __init__(self, code: StatusCode, message: str, *, not_accepted: bool = False) -> None:
        super().__init__(message)
        self.status = Status(code, message, (), not_accepted)


class Unavailable(StatusError):
    """A stream or a connection has failed."""

    def __init__(self, message: str, *, not_accepted: bool = False) -> None:
        super().__init__(StatusCode.UNAVAILABLE, message, not_accepted=not_accepted)


class Refused(Unavailable):
    """The server has refused the connection with a status code."""

    def __init__(self, number: int, message: str) -> None:
        super().__init__(message, not_accepted=True)
        code = next(it for it in StatusCode if it.value[0] == number)
        self.status = self.status._replace(code=code)


class Malformed(StatusError):
    """The server has violated the protocol."""

    def __init__(self, what: str) -> None:
        super().__init__(StatusCode.INTERNAL, f"the server sent {what}")


class TooLarge(StatusError):
    """A size exceeds the limit that `option` raises."""

    def __init__(self, what: str, size: int, limit: int, option: str | None = None) -> None:
        message = f"{what} is {size}, above the limit of {limit}"
        if option:
            message += f"; raise {option} on both sides"
        super().__init__(StatusCode.RESOURCE_EXHAUSTED, message)

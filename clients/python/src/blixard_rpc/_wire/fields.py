"""The part of the protobuf encoding that heads need. Stubs may use any protobuf library."""

from .status import Malformed

_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5


class Fields:
    """The fields of an encoded message. A missing field has its default value."""

    def __init__(self, data: bytes) -> None:
        self._numbers: dict[int, int] = {}
        self._bytes: dict[int, list[bytes]] = {}
        at = 0
        while at < len(data):
            tag, at = read_varint(data, at)
            number, kind = divmod(tag, 8)
            if number == 0 or kind not in (_VARINT, _FIXED64, _BYTES, _FIXED32):
                raise Malformed("a head with an invalid tag")
            if kind == _VARINT:
                self._numbers[number], at = read_varint(data, at)
            elif kind == _BYTES:
                value, at = read_prefixed(data, at)
                self._bytes.setdefault(number, []).append(value)
            else:
                at += 8 if kind == _FIXED64 else 4
        if at > len(data):
            raise Malformed("a truncated head")

    def integer(self, number: int) -> int:
        return self._numbers.get(number, 0)

    def repeated(self, number: int) -> list[bytes]:
        return self._bytes.get(number, [])

    def single(self, number: int) -> bytes:
        return self._bytes.get(number, [b""])[-1]


def field(number: int, value: int | bytes) -> bytes:
    """Encodes a field with its tag."""
    if isinstance(value, int):
        return varint(number << 3 | _VARINT) + varint(value)
    return varint(number << 3 | _BYTES) + varint(len(value)) + value


def varint(value: int) -> bytes:
    groups = []
    while value > 0x7F:
        groups.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes((*groups, value))


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the varint at an offset, and the offset after it."""
    value = 0
    for index, byte in enumerate(data[at : at + 10]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, at + index + 1
    raise Malformed("an invalid varint")


def read_prefixed(data: bytes, at: int) -> tuple[bytes, int]:
    """Returns the bytes that follow their length at an offset, and the offset after them."""
    size, at = read_varint(data, at)
    if at + size > len(data):
        raise Malformed("a length beyond its frame")
    return data[at : at + size], at + size

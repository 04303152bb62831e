"""The outline of a method, from the descriptors of the `protobuf` package. PROTOCOL.md draws it."""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from .fields import varint

# A `Descriptor` or an `EnumDescriptor` of the `protobuf` package, or `None` for an unknown type.
Descriptor = Any

# Size up to which an outline is filled with the texts of its names. Each transport has room for it.
NAMED_BYTES = 1536

_UNKNOWN = bytes(7)
_IMPORTED, _TIME = 4, 5
_VARIANT, _ONE, _OPTIONAL, _LIST, _MAP = range(5)
_TYPE_GROUP, _LABEL_REPEATED = 10, 3
_TIMES = ("google.protobuf.Duration", "google.protobuf.Timestamp")


class Outline(NamedTuple):
    structure: bytes
    texts: bytes


class _Member(NamedTuple):
    number: int
    name: str
    cardinality: int
    # The field, or the key and the value of a map.
    values: tuple[Any, ...]


def hash_name(text: str) -> bytes:
    """Returns the FNV-1a hash."""
    value = 0x811C9DC5
    for byte in text.encode():
        value = (value ^ byte) * 0x01000193 & 0xFFFFFFFF
    return value.to_bytes(4)


def encode(request: Descriptor, response: Descriptor, room_bytes: int) -> Outline:
    """Describes the types in the order of their depth. Those without room stay unknown."""
    indexes: dict[Descriptor, int] = {}
    types: list[Descriptor] = []

    def refer(descriptor: Descriptor) -> bytes:
        if indexes.setdefault(descriptor, len(types)) == len(types):
            types.append(descriptor)
        return varint(indexes[descriptor])

    roots = refer(request) + refer(response) + varint(0)
    declarations: list[bytes] = []
    names: list[str] = []
    # The number of declarations takes at most two bytes.
    used_bytes = 2 + len(roots)
    while len(declarations) < len(types):
        descriptor, count = types[len(declarations)], len(types)
        declaration = _UNKNOWN
        if descriptor is not None:
            members = sorted({it.number: it for it in reversed([*_members(descriptor)])}.values())
            declaration = _declare(descriptor, members, refer)
            open_bytes = (len(types) - len(declarations) - 1) * len(_UNKNOWN)
            if used_bytes + len(declaration) + open_bytes <= room_bytes:
                names += [descriptor.name, *(it.name for it in members)]
            else:
                declaration = _UNKNOWN
                while len(types) > count:
                    del indexes[types.pop()]
        declarations.append(declaration)
        used_bytes += len(declaration)

    structure, texts = varint(len(types)) + roots + b"".join(declarations), b""
    for name in dict.fromkeys(names):
        if len(structure) + len(texts) + len(name) < NAMED_BYTES:
            texts += name.encode() + b" "
    return Outline(structure, texts)


def _members(descriptor: Descriptor) -> Iterator[_Member]:
    prefix = _folded(descriptor.name)
    for value in getattr(descriptor, "values", ()):
        name, skipped = value.name, 0
        if _folded(name).startswith(prefix):
            while len(_folded(name[:skipped])) < len(prefix):
                skipped += 1
        yield _Member(value.number, name[skipped:].lstrip("_"), _VARIANT, ())
    for field in getattr(descriptor, "fields", ()):
        entry = field.message_type
        if field.type == _TYPE_GROUP:
            # The descriptor of an edition calls such a field a message, so a server may disagree.
            continue
        if entry is not None and entry.GetOptions().map_entry:
            parts = entry.fields_by_number[1], entry.fields_by_number[2]
            yield _Member(field.number, field.name, _MAP, parts)
        elif _is_repeated(field):
            yield _Member(field.number, field.name, _LIST, (field,))
        else:
            is_optional = entry is not None or field.containing_oneof is not None
            yield _Member(field.number, field.name, _OPTIONAL if is_optional else _ONE, (field,))


def _declare(
    descriptor: Descriptor, members: list[_Member], refer: Callable[[Descriptor], bytes]
) -> bytes:
    is_time = descriptor.full_name in _TIMES
    names = [] if is_time else [hash_name(_folded(it.name)) for it in members]
    out = [bytes([_TIME if is_time else _IMPORTED]), hash_name(descriptor.name)]
    out += [varint(len(names)), *names, varint(len(members))]
    expected = 1
    for member in members:
        has_number = member.number != expected
        out.append(bytes([member.cardinality << 3 | has_number << 2]))
        if has_number:
            out.append(varint(member.number & 0xFFFFFFFF))
        for value in member.values:
            out.append(bytes([value.type]))
            if (inner := value.message_type or value.enum_type) is not None:
                out.append(refer(inner))
        expected = member.number + 1
    return b"".join(out)


def _is_repeated(field: Any) -> bool:
    # protobuf 7 has no `label`, and protobuf 5 no `is_repeated`.
    repeated = (
        field.is_repeated if hasattr(field, "is_repeated") else field.label == _LABEL_REPEATED
    )
    return bool(repeated)


def _folded(name: str) -> str:
    return name.replace("_", "").lower()

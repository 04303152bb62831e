"""The sizes that the protocol allows."""

from typing import NamedTuple

from .status import TooLarge

MESSAGE_BYTES = 10 << 20
METADATA_BYTES = 8 << 10
MAX_MESSAGE_BYTES = 1 << 30
MAX_METADATA_BYTES = 128 << 10
FRAME_BYTES = 64 << 10
PATH_BYTES = 1 << 10
DETAILS_BYTES = 32 << 10
SERVICES = 512


class MessageLimit(NamedTuple):
    """The limit for the messages of one direction, and the option that has set it."""

    encoded_bytes: int
    option: str

    def check(self, message: bytes) -> None:
        if len(message) > self.encoded_bytes:
            raise TooLarge("the size of a message", len(message), self.encoded_bytes, self.option)


class Limits:
    """The limits that follow from the options of a channel."""

    def __init__(
        self,
        message_bytes: int = MESSAGE_BYTES,
        metadata_bytes: int = METADATA_BYTES,
        send_bytes: int | None = None,
        receive_bytes: int | None = None,
    ) -> None:
        if not 0 < message_bytes <= MAX_MESSAGE_BYTES:
            raise ValueError("max_message_bytes must be between 1 and 1 GiB")
        if not METADATA_BYTES <= metadata_bytes <= MAX_METADATA_BYTES:
            raise ValueError("max_metadata_bytes must be between 8 KiB and 128 KiB")
        self.send = self.receive = MessageLimit(
            message_bytes + message_bytes // 128 + 16, "max_message_bytes"
        )
        if send_bytes is not None:
            self.send = MessageLimit(send_bytes, "grpc.max_send_message_length")
        if receive_bytes is not None:
            self.receive = MessageLimit(receive_bytes, "grpc.max_receive_message_length")
        prefix_bytes = 4 if self.receive.encoded_bytes < 1 << 28 else 5
        self.data_frame_bytes = max(self.receive.encoded_bytes + prefix_bytes, FRAME_BYTES)
        self.head_frame_bytes = FRAME_BYTES + 2 * (metadata_bytes - METADATA_BYTES)
        self.request_metadata_bytes = metadata_bytes
        self.response_metadata_bytes = min(metadata_bytes, 64 << 10)
        self.details_bytes = max(DETAILS_BYTES, self.response_metadata_bytes // 4 * 3)

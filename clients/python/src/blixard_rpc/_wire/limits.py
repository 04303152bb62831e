"""The sizes that the protocol allows."""

from .status import TooLarge

MESSAGE_BYTES = 10 << 20
METADATA_BYTES = 8 << 10
FRAME_BYTES = 64 << 10
PATH_BYTES = 1 << 10
DETAILS_BYTES = 32 << 10
SERVICES = 512


class Limits:
    """The limits that follow from the options of a channel."""

    def __init__(
        self, message_bytes: int = MESSAGE_BYTES, metadata_bytes: int = METADATA_BYTES
    ) -> None:
        if not 0 < message_bytes <= 1 << 30:
            raise ValueError("max_message_bytes must be between 1 and 1 GiB")
        if not METADATA_BYTES <= metadata_bytes <= 128 << 10:
            raise ValueError("max_metadata_bytes must be between 8 KiB and 128 KiB")
        self.encoded_bytes = message_bytes + message_bytes // 128 + 16
        prefix_bytes = 4 if self.encoded_bytes < 1 << 28 else 5
        self.data_frame_bytes = max(self.encoded_bytes + prefix_bytes, FRAME_BYTES)
        self.head_frame_bytes = FRAME_BYTES + 2 * (metadata_bytes - METADATA_BYTES)
        self.request_metadata_bytes = metadata_bytes
        self.response_metadata_bytes = min(metadata_bytes, 64 << 10)

    def check_message(self, message: bytes) -> None:
        if len(message) > self.encoded_bytes:
            what = "the size of a message"
            raise TooLarge(what, len(message), self.encoded_bytes, "max_message_bytes")

"""Lists missing required fields of a message, in the format of protobuf."""

from google.protobuf.message import EncodeError, Message


def missing_fields(message: Message) -> str:
    """Return the missing required fields, or "" if there are none."""
    try:
        message.SerializeToString()
    except EncodeError as error:
        return str(error)  # The library lists them only in the text of this exception.
    return ""

"""The decoder for all text files: seed files, exports, secrets, tokens, and the values of flags.

Text is UTF-8, with or without a byte order mark (BOM), or UTF-16 with a BOM, as Windows PowerShell saves it.
"""

import codecs


def codec_of(start: bytes | bytearray) -> str:
    """Returns the name of the codec for a text that begins with `start`. The codec drops the BOM."""
    return "utf-16" if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"


def decode_text(content: bytes | bytearray) -> str:
    """Returns a text without its BOM. Raises UnicodeDecodeError."""
    return content.decode(codec_of(content))


def explain_decode_error(error: UnicodeDecodeError, first_line: int = 1) -> str:
    """Returns the line and the byte that are no text, and the remedy. The decoded bytes began in `first_line`."""
    line = first_line + error.object[: error.start].decode(error.encoding, "replace").count("\n")
    return f"line {line} has the byte {error.object[error.start]:#x}; save it as UTF-8"

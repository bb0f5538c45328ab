"""A command to execute, and the URIs that are fetched into its sandbox first."""

import re
from enum import StrEnum
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from msgspec.structs import replace

from trimast.model.jobs.sandbox_paths import is_output_name
from trimast.model.strings import hide_credentials, validate_argument
from trimast.model.value import Value

SCHEMES: Final = ("http", "https", "file", "s3", "gs", "az", "trimast")
STORED_FILE_URI: Final = "trimast:"
"""The start of the URI of a file that the masters store: `trimast:USER#sha256=<hex>`.

Each user has separate files, so knowing a hash gives no access to the file of somebody else.
Clients omit the user, and the leader adds it. Without certificates, the user is "".
"""
URIS_MAX: Final = 256
VALUE_CHARS_MAX: Final = 8 * 1024
NAME_BYTES_MAX: Final = 255
_STORED_SOURCE: Final = re.compile(rf"{STORED_FILE_URI}[A-Za-z0-9_.~%-]{{0,80}}")
_HEX_DIGITS: Final = {"sha256": 64, "sha512": 128}


class ArchiveKind(StrEnum):
    TAR = "tar"
    TAR_GZ = "tar.gz"
    TAR_BZ2 = "tar.bz2"
    TAR_XZ = "tar.xz"
    ZIP = "zip"
    GZ = "gz"


_KIND_BY_ENDING: Final = {
    ".tar": ArchiveKind.TAR,
    ".tgz": ArchiveKind.TAR_GZ,
    ".tar.gz": ArchiveKind.TAR_GZ,
    ".tbz2": ArchiveKind.TAR_BZ2,
    ".tar.bz2": ArchiveKind.TAR_BZ2,
    ".txz": ArchiveKind.TAR_XZ,
    ".tar.xz": ArchiveKind.TAR_XZ,
    ".zip": ArchiveKind.ZIP,
    ".gz": ArchiveKind.GZ,
}


class Uri(Value):
    """A file to fetch into the sandbox.

    Attributes:
        value: A URI with one of `SCHEMES`, or an absolute path. A fragment of the form
            `#sha256=<hex>` or `#sha512=<hex>` is the expected checksum.
        executable: Make the file executable, and do not extract it.
        extract: Extract the file if it has the extension of an archive.
        cache: Keep the file on the agent for other tasks.
        output_file: The path in the sandbox; "" for the last component of the URI's path.
    """

    value: str
    executable: bool = False
    extract: bool = True
    cache: bool = False
    output_file: str = ""

    @property
    def path(self) -> str:
        """Path of the file, relative to the sandbox."""
        return self.output_file or _path_of(self.value).rpartition("/")[2]

    @property
    def source(self) -> str:
        """The value without its checksum."""
        return self.value.partition("#")[0]

    @property
    def checksum(self) -> tuple[str, str] | None:
        """Name of the hash function, and the expected hash in lower-case hex digits."""
        fragment = self.value.partition("#")[2]
        name, _, digits = fragment.partition("=")
        if name in _HEX_DIGITS:
            return (name, digits.lower())
        return None

    @property
    def is_stored(self) -> bool:
        """Whether the masters store the file; see `STORED_FILE_URI`."""
        return _scheme_of(self.value) == "trimast"

    @property
    def uploader(self) -> str:
        """The user among whose stored files this one is looked up."""
        return unquote(self.source[len(STORED_FILE_URI) :])

    @property
    def content_name(self) -> str:
        """The name under which the masters store the file."""
        assert self.checksum is not None
        return content_name(self.checksum[1], self.uploader)

    def uploaded_by(self, user: str) -> Uri:
        """Return the URI of this user's stored file with the same checksum."""
        checksum = self.value.partition("#")[2]
        return replace(self, value=f"{STORED_FILE_URI}{quote(user, safe='')}#{checksum}")

    @property
    def archive_kind(self) -> ArchiveKind | None:
        """The kind of archive to unpack; None if it is not unpacked."""
        if self.executable or not self.extract:
            return None
        name = self.path.rpartition("/")[2].lower()
        endings = [ending for ending in _KIND_BY_ENDING if name.endswith(ending)]
        if not endings or name in endings:
            return None
        return _KIND_BY_ENDING[max(endings, key=len)]


def content_name(sha256: str, uploader: str) -> str:
    """Return the name under which the masters store a user's file."""
    if uploader:
        return f"{sha256}.{quote(uploader, safe='')}"
    return sha256


def validate_uri(uri: Uri) -> str | None:
    """Return an error if the URI is invalid regardless of the agent, or None."""
    value = uri.value
    if not value:
        return "a uri must have a value"
    if len(value) > VALUE_CHARS_MAX:
        return f"a uri has more than {VALUE_CHARS_MAX} characters"
    if any(ord(character) < 0x20 or ord(character) == 0x7F for character in value):
        return f"uri {redact_uri(value)} has a control character"
    scheme = _scheme_of(value)
    if scheme not in SCHEMES:
        return (
            f"uri {redact_uri(value)} has the scheme {scheme[:40]!r}; http, https, file, s3,"
            " gs, az and absolute paths are supported"
        )
    try:
        parts = urlsplit(value)
        host = parts.hostname
        _ = parts.port  # Reading the port validates it.
    except ValueError as error:
        return f"uri {redact_uri(value)} cannot be read: {error}"
    if scheme == "trimast":
        if not _STORED_SOURCE.fullmatch(uri.source) or (uri.checksum or ("",))[0] != "sha256":
            return f"uri {redact_uri(value)} must look like {STORED_FILE_URI}#sha256=<hex>"
    elif scheme != "file" and not host:
        return f"uri {redact_uri(value)} names no host"
    if scheme == "file" and host not in {None, "", "localhost"}:
        return f"uri {redact_uri(value)} names a host; a file is one of the agent's own machine"
    return _validate_checksum(value) or _validate_path(uri)


def redact_uri(value: str) -> str:
    """Return the URI shortened and redacted, for logs and errors that viewers can see.

    The password, query and fragment are removed, since they may contain secrets.
    """
    value = hide_credentials(value)
    if len(value) > 200:
        value = f"{value[:200]}..."
    return repr(value)


def _scheme_of(value: str) -> str:
    if value.startswith("/"):
        return "file"
    scheme, separator, _ = value.partition(":")
    if separator:
        return scheme.lower()
    return ""


def _path_of(value: str) -> str:
    bare = value.partition("#")[0]
    if bare.startswith("/"):
        return bare
    if bare.startswith(STORED_FILE_URI):
        return ""
    try:
        return urlsplit(bare).path
    except ValueError:
        return ""


def _validate_checksum(value: str) -> str | None:
    name, separator, digits = value.partition("#")[2].partition("=")
    if not separator or not name.lower().startswith(("sha", "md5")):
        return None  # Other fragments are not checksums.
    if name not in _HEX_DIGITS:
        return (
            f"uri {redact_uri(value)} has a checksum {name[:20]!r}; sha256 and sha512 are supported"
        )
    if re.fullmatch(f"[0-9a-fA-F]{{{_HEX_DIGITS[name]}}}", digits) is None:
        return f"uri {redact_uri(value)} needs {_HEX_DIGITS[name]} hexadecimal digits after {name}="
    return None


def _validate_path(uri: Uri) -> str | None:
    path = uri.path
    where = f"output_file {path[:200]!r}" if uri.output_file else f"uri {redact_uri(uri.value)}"
    if not path:
        return f"{where} does not end in a name; give it an output_file"
    if path.startswith("/"):
        return f"{where} must be a path below the sandbox, and not an absolute one"
    for part in path.split("/"):
        if part in {"", ".", ".."}:
            return f"{where} must be a path below the sandbox, without {part!r} in it"
        if "\0" in part or len(part.encode(errors="surrogatepass")) > NAME_BYTES_MAX:
            return f"{where} contains an invalid file name"
    if is_output_name(path):
        return f"{where} must not be {path}, which is what the task itself writes"
    return None


class CommandInfo(Value):
    """A command to execute.

    Attributes:
        value: a shell line if `shell`, else the program; its arguments then are `arguments`,
            the first of which is the name the program sees as its own.
        environment: names and values; added to the variables that every task gets.
        user: runs the command; "" is the framework's user.
        uris: fetched into the sandbox before the command starts.
    """

    value: str
    shell: bool = True
    arguments: tuple[str, ...] = ()
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    uris: tuple[Uri, ...] = ()


def validate_command(command: CommandInfo, *, has_image: bool = False) -> str | None:
    """Return an error that continues "the command ...", or None if Linux can execute it.

    Args:
        has_image: The command may be empty, to run the entrypoint of the image.
    """
    if not command.value and (command.shell or not has_image):
        return "has no value"
    texts = (command.value, *command.arguments)
    # If all parts are valid as one argument, each of them is. This is the usual case, and is fast.
    if validate_argument("".join((*texts, *map("=".join, command.environment)))) is None:
        return None
    for text in texts:
        if error := validate_argument(text):
            return f"has an argument that {error}"
    for name, text in command.environment:
        if error := validate_argument(f"{name}={text}"):
            return f"has a variable {name!r} that {error}"
    return None


def validate_uris(uris: tuple[Uri, ...]) -> str | None:
    """Return an error if a command has too many URIs or an invalid one, or None."""
    if len(uris) > URIS_MAX:
        return f"at most {URIS_MAX} are allowed"
    for uri in uris:
        if error := validate_uri(uri):
            return error
    return None

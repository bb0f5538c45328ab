import pytest

from trimast.model.command import ArchiveKind, Uri, redact_uri, validate_uri
from trimast.model.jobs.choices import ROTATED
from trimast.model.jobs.sandbox_paths import is_link_inside, is_output_name

DIGEST = "0123456789ABCDEF" * 4


@pytest.mark.parametrize(
    ("uri", "path"),
    [
        (Uri("http://h/a/b.tgz?x=1"), "b.tgz"),
        (Uri(f"https://h:8443/b#sha256={DIGEST}"), "b"),
        (Uri("file:///srv/a%20b"), "a%20b"),
        (Uri("/srv/a#shared"), "a"),
        (Uri("/srv/a#b"), "a"),
        (Uri("/srv/a b#page=2"), "a b"),
        (Uri(f"trimast:ann#sha256={DIGEST}", output_file="x"), "x"),
        (Uri("http://h/", output_file="sub/x"), "sub/x"),
    ],
)
def test_the_file_name_follows_from_the_uri_unless_it_is_given(uri: Uri, path: str) -> None:
    assert (validate_uri(uri), uri.path) == (None, path)


@pytest.mark.parametrize(
    ("uri", "fault"),
    [
        (Uri(""), "must have a value"),
        (Uri("x" * 9000), "more than 8192 characters"),
        (Uri("gopher://h/x"), "scheme 'gopher'"),
        (Uri("relative/x"), "scheme ''"),
        (Uri("http:///x"), "names no host"),
        (Uri("http://h:99999/x"), "cannot be read"),
        (Uri("http://[::1/x"), "cannot be read"),
        (Uri("http://h/a\nb"), "control character"),
        (Uri("http://h/a\x7fb"), "control character"),
        (Uri("trimast:ann"), "must look like trimast:#sha256="),
        (Uri(f"trimast:ann#sha512={DIGEST * 2}"), "must look like trimast:#sha256="),
        (Uri(f"trimast:a/b#sha256={DIGEST}"), "must look like trimast:#sha256="),
        (Uri("file://other/x"), "names a host"),
        (Uri("http://h/"), "does not end in a name"),
        (Uri("http://h/.."), "without '..'"),
        (Uri("http://h/stdout"), "must not be stdout"),
        (Uri("http://h/x", output_file="/etc/x"), "not an absolute one"),
        (Uri("http://h/x", output_file="a/../../x"), "without '..'"),
        (Uri("http://h/x", output_file="a//x"), "without ''"),
        (Uri("http://h/x", output_file="a\0b"), "invalid file name"),
        (Uri("http://h/x", output_file="ü" * 128), "invalid file name"),
        (Uri("http://h/x", output_file="stderr"), "must not be stderr"),
        (Uri("http://h/x#sha1=ab"), "sha256 and sha512 are supported"),
        (Uri("http://h/x#sha256=ab"), "64 hexadecimal digits"),
    ],
)
def test_unsupported_uris_are_refused_with_the_reason(uri: Uri, fault: str) -> None:
    assert fault in (validate_uri(uri) or "")


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("a.tar", ArchiveKind.TAR),
        ("a.TGZ", ArchiveKind.TAR_GZ),
        ("a.tar.gz", ArchiveKind.TAR_GZ),
        ("a.tar.xz", ArchiveKind.TAR_XZ),
        ("a.gz", ArchiveKind.GZ),
        ("a.zip", ArchiveKind.ZIP),
        ("a.jar", None),
        (".gz", None),
    ],
)
def test_archives_are_recognised_by_their_name(name: str, kind: ArchiveKind | None) -> None:
    assert Uri(f"http://h/{name}").archive_kind == kind
    assert Uri(f"http://h/{name}", extract=False).archive_kind is None
    assert Uri(f"http://h/{name}", executable=True).archive_kind is None


def test_the_checksum_is_not_sent_to_the_server() -> None:
    uri = Uri(f"http://h/x#sha256={DIGEST}")
    assert (uri.source, uri.checksum) == ("http://h/x", ("sha256", DIGEST.lower()))


def test_passwords_are_hidden() -> None:
    assert redact_uri("https://me:secret@h/x") == "'https://***@h/x'"
    assert redact_uri("https://h/x?signature=secret#a") == "'https://h/x?***'"
    assert redact_uri("trimast:#sha256=secret") == "'trimast:#***'"


def test_only_long_uris_are_shortened() -> None:
    longest = "/".ljust(200, "x")
    assert redact_uri(longest) == f"'{longest}'"
    assert redact_uri(f"{longest}y") == f"'{longest}...'"


def test_rotated_parts_of_the_output_end_in_a_number() -> None:
    assert is_output_name(f"stdout{ROTATED}12")
    assert not is_output_name(f"stdout{ROTATED}txt")


@pytest.mark.parametrize(
    ("path", "target", "is_inside"),
    [
        ("link", "file", True),
        ("a/link", "..", True),
        ("a/link", "./../b/file", True),
        ("link", "", False),
        ("link", "/file", False),
        ("./link", "../file", False),
        ("a//link", "../../file", False),
        ("a/link", "b/../file", False),
    ],
)
def test_a_link_must_stay_in_the_sandbox(path: str, target: str, is_inside: bool) -> None:
    assert is_link_inside(path, target) is is_inside

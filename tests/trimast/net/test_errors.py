import errno

from trimast.net.errors import CannotListen, reason_of


def test_the_error_has_the_address_the_purpose_and_the_reason() -> None:
    error = CannotListen("HTTP", "127.0.0.1", 5050, reason_of(OSError(errno.EADDRINUSE, "x")))
    assert str(error).startswith(
        "cannot listen on 127.0.0.1:5050 for HTTP: address already in use;"
    )

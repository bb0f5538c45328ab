"""Support bundles contain no secrets, and say what they lack."""

import tarfile
from io import BytesIO

from trimast.cli.cluster.debug import Bundle


def test_secrets_in_messages_are_redacted() -> None:
    bundle = Bundle()
    bundle.files["log.txt"] = (
        b'cannot fetch "https://ann:hunter2@example.org/data.tar?signature=hunter2&x=1" twice\n'
        b"token=trimast1-a-hunter2@10.0.0.1 key=AGE-SECRET-KEY-HUNTER2\n"
    )
    bundle.errors.append("masters/m2: it does not respond")
    with tarfile.open(fileobj=BytesIO(bundle.to_archive("bundle"))) as archive:
        assert archive.getnames() == ["bundle/errors.txt", "bundle/log.txt", "bundle/version.txt"]
        log = archive.extractfile("bundle/log.txt")
        assert log is not None
        assert log.read() == (
            b'cannot fetch "https://REDACTED@example.org/data.tar?REDACTED" twice\n'
            b"token=REDACTED@10.0.0.1 key=REDACTED\n"
        )

"""Control characters of others are shown, and not obeyed."""

from trimast.model.strings import printable, printable_lines


def test_control_characters_are_escaped() -> None:
    assert printable("a\x1b[2Jb\nc") == "a\\x1b[2Jb\\nc"
    assert printable("Jürgen's job") == "Jürgen's job"


def test_line_breaks_can_stay() -> None:
    assert printable_lines("a\rb\nc") == "a\\rb\nc"

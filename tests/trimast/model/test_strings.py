"""Control characters of others are shown, and not obeyed."""

from trimast.model.strings import pluralize, printable, printable_lines


def test_control_characters_are_escaped() -> None:
    assert printable("a\x1b[2Jb\nc") == "a\\x1b[2Jb\\nc"
    assert printable("Jürgen's job") == "Jürgen's job"


def test_line_breaks_can_stay() -> None:
    assert printable_lines("a\rb\nc") == "a\\rb\nc"


def test_only_one_is_singular() -> None:
    assert [pluralize(number, "job") for number in range(3)] == ["0 jobs", "1 job", "2 jobs"]

"""Counts the words of the Python files in one directory. It is an ordinary script.

python count_words.py DIRECTORY LEDGER NAME

Prints the count. It also appends one line to LEDGER at the start, and one with the count at the
end. The ledger shows which tasks ran, how often and when, independently of the cluster.
"""

import sys
import time
from pathlib import Path


def words_in(directory: Path) -> int:
    """Return the number of words in the `*.py` files of `directory`, without subdirectories."""
    return sum(len(path.read_bytes().split()) for path in sorted(directory.glob("*.py")))


def append_line(ledger: Path, line: str) -> None:
    """Append a line with a single write, so that lines of different processes do not interleave."""
    with ledger.open("ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


def main() -> None:
    directory = Path(sys.argv[1])
    ledger = Path(sys.argv[2])
    name = sys.argv[3]
    append_line(ledger, f"began {name} {time.time():.3f}")
    words = words_in(directory)
    append_line(ledger, f"ended {name} {words}")
    print(words)


if __name__ == "__main__":
    main()

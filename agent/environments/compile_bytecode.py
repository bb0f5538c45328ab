"""Compiles all modules below a directory, and reuses the bytecode of earlier builds.

    python compile_bytecode.py DIRECTORY CACHE PROCESSES

This program runs with the interpreter of an environment, from Python 3.7 on, and imports only the
standard library. See docs/decisions/0167-builds-reuse-bytecode.md.
"""

import hashlib
import marshal
import os
import struct
import sys
import warnings
from contextlib import suppress
from importlib.util import MAGIC_NUMBER, cache_from_source


def list_modules(root: str) -> "list[str]":
    """Return the modules that tasks may import. Many packages have more tests than other code."""
    modules = []
    for directory, children, names in os.walk(root):
        if "tests" in children:
            children.remove("tests")
        modules += [f"{directory}/{name}" for name in names if name.endswith(".py")]
    return modules


def compile_module(path: str, cache: str) -> None:
    """Write the file that an import would write, as PEP 552 describes it."""
    info = os.stat(path)
    header = MAGIC_NUMBER + struct.pack("<III", 0, int(info.st_mtime) % 2**32, info.st_size)
    target = cache_from_source(path)
    with suppress(FileNotFoundError), open(target, "rb") as file:
        if file.read(len(header)) == header:
            return
    code = obtain_code(path, cache)
    os.makedirs(os.path.dirname(target), exist_ok=True)
    write_atomically(target, header + code)


def obtain_code(path: str, cache: str) -> bytes:
    """Return the marshaled code of a module. An import corrects the file name in it."""
    with open(path, "rb") as file:
        source = file.read()
    entry = f"{cache}/{hashlib.sha256(source).hexdigest()}"
    with suppress(FileNotFoundError), open(entry, "rb") as file:
        return file.read()
    code = marshal.dumps(compile(source, path, "exec", dont_inherit=True))
    write_atomically(entry, code)
    return code


def write_atomically(path: str, data: bytes) -> None:
    draft = f"{path}.{os.getpid()}"
    with open(draft, "wb") as file:
        file.write(data)
    os.replace(draft, path)


def compile_modules(modules: "list[str]", cache: str) -> None:
    # Like pip, this skips invalid files, which many packages have as templates or test data.
    invalid = (SyntaxError, ValueError, RecursionError, MemoryError)
    for module in modules:
        with suppress(*invalid, FileNotFoundError, PermissionError):
            compile_module(module, cache)


def main(root: str, caches: str, process_count: int) -> None:
    if sys.hexversion < 0x03070000:
        sys.exit("the bytecode of this Python has another header")
    warnings.simplefilter("ignore")
    # Releases with the same magic number may still differ in their compilers.
    cache = f"{caches}/{hashlib.sha256(sys.version.encode()).hexdigest()}"
    os.makedirs(cache, exist_ok=True)
    modules = list_modules(root)
    for number in range(process_count):
        if os.fork() == 0:
            compile_modules(modules[number::process_count], cache)
            return
    statuses = [os.wait()[1] for _ in range(process_count)]
    sys.exit(any(statuses))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))

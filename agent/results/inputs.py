"""Downloads objects and the results of dependencies into a sandbox. The calls block."""

import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.fetcher.transfer import CheckedWriter, StopFlag
from trimast.model.jobs.results import INPUTS_DIRECTORY, JobInput
from trimast.stores.confined_store import open_confined
from trimast.stores.errors import ObjectLost, StoreError
from trimast.stores.result_store import read_manifest, read_verified

_THREADS: Final = 8


def download_object(url: str, key: str, writer: CheckedWriter, stop: StopFlag) -> None:
    """Copy one object. Raises FetchFailed, OSError, Stopped."""
    try:
        for chunk in open_confined(url).read(key):
            stop.check()
            writer.write(chunk)
    except ObjectLost:
        raise FetchFailed("there is no such file") from None
    except StoreError as error:
        raise FetchFailed(str(error)) from None
    writer.check()


def download_input(wanted: JobInput, tree: SandboxTree, stop: StopFlag, bytes_max: int) -> int:
    """Copy all results of a job to `inputs/JOB/NUMBER/`, and return their size.

    Raises FetchFailed, OSError, Stopped.
    """
    if wanted.error:
        raise FetchFailed(wanted.error)
    tree.directory(f"{INPUTS_DIRECTORY}/{wanted.job}")
    pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="input")
    try:
        copy = partial(_copy_instance, wanted, tree, stop, bytes_max)
        return sum(pool.map(copy, range(len(wanted.attempts))))
    finally:
        pool.shutdown(cancel_futures=True)


def _copy_instance(
    wanted: JobInput, tree: SandboxTree, stop: StopFlag, bytes_max: int, number: int
) -> int:
    stop.check()
    prefix = f"{wanted.prefix}/{number}/{wanted.attempts[number]}"
    target = f"{INPUTS_DIRECTORY}/{wanted.job}/{number}"
    try:
        store = open_confined(wanted.store)
        files = read_manifest(store, prefix).files
        tree.directory(target)
        for file in files:
            if file.link:
                tree.symlink(f"{target}/{file.path}", file.link)
            elif file.dropped:
                raise FetchFailed(f"{file.path} was truncated; write long output to another file")
            else:
                descriptor = tree.file(f"{target}/{file.path}", file.mode)
                try:
                    writer = CheckedWriter(descriptor, bytes_max=bytes_max, checksum=None)
                    for chunk in read_verified(store, prefix, file):
                        stop.check()
                        writer.write(chunk)
                finally:
                    os.close(descriptor)
    except ObjectLost as error:
        remedy = f"run: trimast job retry --lost {wanted.job}"
        raise FetchFailed(f"instance {number}: in {wanted.store}, {error}; {remedy}") from None
    except StoreError as error:
        raise FetchFailed(f"cannot read {wanted.store}: {error}") from None
    except FetchFailed as error:
        raise FetchFailed(f"instance {number}: {error}") from None
    return sum(file.size for file in files)

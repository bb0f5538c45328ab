"""Which of several pulls is stopped as the disk fills."""

import asyncio
from pathlib import Path

import pytest

from tests.harness.conditions import until
from trimast.agent.runtime.podman import puller
from trimast.agent.runtime.podman.client import Podman, Progress
from trimast.agent.runtime.podman.puller import ImageTooLarge, Puller
from trimast.agent.runtime.podman.settings import NO_PODMAN
from trimast.agent.sandbox.contents import Size


class StalledPodman(Podman):
    """Writes as many bytes as the name of an image says, and frees them when it is stopped."""

    def __init__(self, directory: Path) -> None:
        super().__init__(NO_PODMAN)
        self._directory = directory
        self.pulls: list[int] = []
        self.may_finish = asyncio.Event()

    async def find_pull_directories(self) -> tuple[Path, Path]:
        return self._directory, self._directory

    async def remove_image(self, image_id: str) -> None:
        self.pulls.remove(int(image_id))

    async def pull(
        self,
        name: str,
        credentials: Path | None = None,
        *,
        downloads: Path | None = None,
        progress: Progress | None = None,
    ) -> str:
        assert progress is not None
        progress.written_bytes = int(name)
        self.pulls.append(int(name))
        try:
            await self.may_finish.wait()
        finally:
            self.pulls.remove(int(name))
        return name


@pytest.fixture
def podman(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StalledPodman:
    podman = StalledPodman(tmp_path)
    monkeypatch.setattr(puller, "read_disk", lambda _: (Size(1000 - sum(podman.pulls), 1), Size()))
    monkeypatch.setattr(puller, "_read_used", lambda _: Size(sum(podman.pulls)))
    return podman


def test_a_pull_waits_until_old_results_have_made_room(
    podman: StalledPodman, tmp_path: Path
) -> None:
    pulls = Puller(podman, tmp_path / "records", reserve=Size(200))
    old_results = 700
    podman.pulls.append(old_results)

    async def pull() -> None:
        pulling = asyncio.create_task(pulls.pull("bob", "250", None, ()))
        await until(lambda: pulls.list_sizes() == {"bob": Size(250)})
        podman.pulls.remove(old_results)
        podman.may_finish.set()
        assert await pulling == "250"

    asyncio.run(pull())


@pytest.mark.parametrize(("smaller", "larger"), [("200", "750"), ("10", "990")])
def test_a_smaller_pull_outlasts_the_one_that_takes_the_reserve(
    podman: StalledPodman,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    smaller: str,
    larger: str,
) -> None:
    monkeypatch.setattr(puller, "PAUSE_S", 0)
    pulls = Puller(podman, tmp_path / "records", reserve=Size(200))

    async def pull_both() -> None:
        survivor = asyncio.create_task(pulls.pull("bob", smaller, None, ()))
        with pytest.raises(ImageTooLarge):
            await pulls.pull("mal", larger, None, ())
        podman.may_finish.set()
        assert await survivor == smaller

    asyncio.run(pull_both())
    assert [path.name for path in tmp_path.rglob("*")] == ["records"]


@pytest.mark.parametrize(("size", "has_filled_disk"), [("990", False), ("1000", True)])
def test_a_pull_that_outruns_its_pause_says_so(
    podman: StalledPodman, tmp_path: Path, size: str, has_filled_disk: bool
) -> None:
    pulls = Puller(podman, tmp_path / "records", reserve=Size(200))
    with pytest.raises(ImageTooLarge) as raised:
        asyncio.run(pulls.pull("mal", size, None, ()))
    assert raised.value.has_filled_disk == has_filled_disk


def test_a_complete_image_is_removed_if_it_is_cancelled_while_it_waits_for_room(
    podman: StalledPodman, tmp_path: Path
) -> None:
    pulls = Puller(podman, tmp_path / "records", reserve=Size(2000))

    async def cancel() -> None:
        pulling = asyncio.create_task(pulls.pull("mal", "300", None, ()))
        await until(lambda: pulls.list_sizes() == {"mal": Size(300)})
        podman.pulls.append(300)
        podman.may_finish.set()
        await until(lambda: podman.pulls == [300])
        pulling.cancel()
        await asyncio.wait([pulling])

    asyncio.run(cancel())
    assert podman.pulls == []

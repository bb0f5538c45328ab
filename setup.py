"""Lists the packages of the distribution. Everything else is in pyproject.toml.

Some tools find their plugins by listing top-level packages, so each package in `trimast/plugins/`
is installed at the top level.
"""

import shutil
import sys
from pathlib import Path
from typing import Any, Final

from setuptools import find_namespace_packages, find_packages, setup
from setuptools.command.build_py import build_py

PLUGINS: Final = Path("trimast/plugins")


class CleanBuild(build_py):
    """Deletes the modules of an earlier build, which would be installed too."""

    def run(self) -> None:
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()


class EditableBuild(build_py):
    """Puts PLUGINS on `sys.path`: the hook of an editable installation cannot list packages."""

    def run(self) -> None:
        super().run()
        install: Any = self.get_finalized_command("install")
        path = Path(install.install_lib, "trimast-plugins.pth")
        path.write_text(f"{PLUGINS.absolute()}\n", encoding="utf-8")


if __name__ == "__main__":
    packages = find_packages(include=["trimast*"])
    if "trimast.master" not in packages:
        sys.exit(
            "trimast/master is not a symbolic link to master/. Get the source with"
            " `git clone --config core.symlinks=true`, or install the sdist."
        )
    if "editable_wheel" in sys.argv:
        setup(packages=packages, cmdclass={"build_py": EditableBuild})
    else:
        plugins = find_namespace_packages(str(PLUGINS), exclude=["*__pycache__"])
        setup(
            packages=[*packages, *plugins],
            package_dir={name: str(PLUGINS / name) for name in plugins if "." not in name},
            cmdclass={"build_py": CleanBuild},
        )

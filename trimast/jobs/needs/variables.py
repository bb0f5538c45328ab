"""Classifies the variables that a job's code reads."""

import re
from enum import Enum, auto
from typing import Final

from trimast.model.jobs.context import is_locale_variable
from trimast.model.jobs.threads import THREAD_VARIABLES

_MACHINE: Final = (
    r"_|PATH|HOME|USER|USERNAME|LOGNAME|SHELL|(OLD)?PWD|HOST(NAME)?|TMP(DIR)?|TEMP|TZ|TZDIR|TERM"
    r"|COLORTERM|NO_COLOR|COLUMNS|LINES|SHLVL|DISPLAY|EDITOR|VISUAL|PAGER|BROWSER|MAIL|PS[1-4]|IFS"
    r"|PORT\d*|(LOCAL_|NODE_|GROUP_)?(RANK|WORLD_SIZE)|MASTER_(ADDR|PORT)|VIRTUAL_ENV\w*|LOCPATH"
    r"|(MAN|INFO|CLASS|MODULE|C|GO|LIBRARY_|PKG_CONFIG_|NODE_)PATH|PYTHON(PATH|HOME|USERBASE)"
    r"|(JAVA|R|HF|TORCH|CARGO|RUSTUP|SPARK|MODULES)_?HOME|R_LIBS\w*|SSL_CERT_\w+|\w+_CA_BUNDLE"
    r"|(?i:\w*_proxy)|\w+_VISIBLE_DEVICES|(CUDA|NVIDIA|NCCL|ROCM|SLURM|SLURMD|SBATCH|PBS|LSB|SGE"
    r"|OMPI|PMIX?|LD|DYLD|XDG|SSH|DBUS|BASH|LMOD|CONDA|MAMBA|PYENV|UV|PIP|PYTEST|TRIMAST|MESOS)_\w+"
)
_SECRET: Final = (
    r"(?i)PASSW|PASSPHRASE|SECRET|CREDENTIAL|(TOKEN|KEY|PASS|PWD|AUTH|COOKIE)(_|\d|$)"
    r"|(^|_)(PW|PIN|PAT|OTP|SALT|KEYS)$"
)
_HARMLESS_VALUE: Final = r"[\w.+-]{0,12}|[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?"


class Treatment(Enum):
    """What happens to a variable that the code reads, and that is set on this machine."""

    IGNORE = auto()
    KEEP_SECRET = auto()
    SEND = auto()
    ASK = auto()


def classify_variable(name: str, value: str) -> Treatment:
    if re.fullmatch(_MACHINE, name) or name in THREAD_VARIABLES or is_locale_variable(name):
        return Treatment.IGNORE
    if re.search(_SECRET, name):
        return Treatment.KEEP_SECRET
    if re.fullmatch(_HARMLESS_VALUE, value):
        return Treatment.SEND
    return Treatment.ASK

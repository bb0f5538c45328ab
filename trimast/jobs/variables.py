"""Gives a batch job the variables of its user, less credentials and those of the machine."""

import os
import re
from collections.abc import Mapping
from typing import Final

from trimast.jobs.answers import read_answers
from trimast.jobs.description import BadDescription, validate_utf8
from trimast.jobs.plan import Plan
from trimast.jobs.project import find_current_directory, find_project_root
from trimast.jobs.selection import ANSWERS
from trimast.jobs.shared_steps import run_once
from trimast.model.jobs.context import is_locale_variable
from trimast.model.jobs.threads import OPENMP_LIMIT, THREAD_VARIABLES
from trimast.model.jobs.variables import INHERITED_FIELD, RESERVED_PREFIXES, validate_inherited

# The variables that describe a machine or a login, by the kind of their values.
_PATHS: Final = (
    r"HOME|(OLD)?PWD|SHELL|TMP(DIR)?|TEMP|MAIL|TZDIR|LOCPATH|HISTFILE|INPUTRC|XAUTHORITY|TMUX"
    r"|KUBECONFIG|MPLBACKEND|MPLCONFIGDIR|GO(ROOT|BIN|CACHE|MODCACHE)|TRANSFORMERS_CACHE"
    r"|(MAN|INFO|CLASS|MODULE|C|F|GO|NLS)PATH|PYTHON(PATH|HOME|USERBASE|STARTUP|PYCACHEPREFIX)"
    r"|(LIBRARY|PKG_CONFIG|NODE|GEM|CUDA|ROCM|CMAKE_PREFIX|JULIA_DEPOT|\w+_INCLUDE|QT_\w+)_PATH"
    r"|(JAVA|R|HF|TORCH|CARGO|RUSTUP|SPARK|MODULES|CUDA|MPI|GEM|PNPM|PIPX|POETRY|WORKON)_?HOME"
    r"|R_LIBS\w*|HF_\w+_CACHE|(TORCHINDUCTOR|TRITON|CUPY|NUMBA)_CACHE_DIR|CUDA_CACHE_PATH"
    r"|SSL_CERT_\w+|\w+_CA_(BUNDLE|CERTS)|\w+_ASKPASS|GPG_TTY"
)
_WORDS: Final = (
    r"USER|USERNAME|LOGNAME|TERM|COLORTERM|DISPLAY|EDITOR|VISUAL|PAGER|BROWSER|MASTER_ADDR|TZ"
    r"|LESS(OPEN|CLOSE)?|PS[1-4]|PROMPT_COMMAND|IFS|STY|LS_?COLORS"
)
_ANY: Final = (
    r"PATH|_(?!JAVA_OPTIONS)\w*|SHLVL|WINDOWID|SHELLOPTS|BASH\S*|(?i:\w*_proxy)|VIRTUAL_ENV\w*"
    r"|WORLD_SIZE|(LOCAL|NODE|GROUP)_(RANK|WORLD_SIZE)|MASTER_PORT|\w+_VISIBLE_DEVICES"
    r"|NCCL_(SOCKET_IFNAME|IB_HCA)|GLOO_SOCKET_IFNAME|OMPI_COMM_\w+|PYTEST_CURRENT_TEST|KRB5\w+"
    r"|LOADEDMODULES|INVOCATION_ID|JOURNAL_STREAM|SESSION_MANAGER|DESKTOP_\w+|SECURITYSESSIONID"
    r"|(SLURMD?|SBATCH|PBS|LSB|SGE|PMIX?|NVIDIA|KUBERNETES|LD|DYLD|XDG|SSH|DBUS|SUDO|SYSTEMD|LMOD"
    r"|CONDA|MAMBA|PIXI|PYENV|NVM|UV|PIP|DIRENV|HOMEBREW|XPC|WSL2?|WAYLAND|GNOME|KDE|TERM|TMUX|WT"
    r"|ITERM|KITTY|KONSOLE|ALACRITTY|WEZTERM|ZELLIJ|VTE|VSCODE|JPY|STARSHIP|ATUIN)_\w+"
)
_NUMBER: Final = r"[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?"

_SECRET_NAME: Final = (
    r"(?i)PASSW|PASSPHRASE|SECRET|CREDENTIAL|(API|ACCESS|PRIVATE|MASTER|STORAGE|ENCRYPTION)_?KEY"
    r"|TOKEN\d*$|_(PASS|PWD?|PAT|AUTH)\d*$|^(SSH|DB|PG)?(PASS|PW)$"
    r"|AUTHORIZATION$|^BW_SESSION$|^OP_SESSION_"
)
_SWITCH: Final = r"(?i)|\d{1,3}|true|false|yes|no|on|off"
"""The values that are no credentials, whatever their name."""
_TOKENIZER_SETTING: Final = (
    r"(?is)\w*TOKEN\d*=[<\[].*[>\]]|(\w+_)?(MAX|MIN|NUM|PAD|[BE]OS)\w*_TOKEN=\d+"
)
_DOUBTFUL_NAME: Final = r"(?i)(^|_)(TOKEN|KEYS?|AUTH|COOKIE|SALT|DSN|WEBHOOK)(_|\d|$)"
_RANDOM_VALUE: Final = r"(?=[\w+=-]*\d)(?=[\w+=-]*[A-Za-z])[\w+=-]{16}|^[\w+/]{22,}==?$"
_SECRET_VALUES: Final = (
    # The user information of a URL has a password, or is a token.
    r"://[^/@\s]*:(?!\d*/)[^@\s]+@|://[^/@\s]*:\d+@|https?://[\w-]{20,}@",
    # A field of a connection string, a query, a header or JSON.
    r"(?i:\b(password|pwd|secret|api[_-]?key|(account|sharedaccess)key)\s*=\s*[^\s;&])",
    r"(?i:\b((access|auth|private)_)?token=[^\s;&]|[?&](sig|[\w-]*signature)=[^&]{8})",
    r'(?i:"(password|auth|(client_)?secret|api_?key|(access|refresh)_token)"\s*:\s*"[^"])',
    r"(?i:authorization[:=]\s*\w+(\s|%20)\S)|\bBearer [\w.+/-]{16}",
    # The formats of well-known issuers.
    r"\b(gh[pousr]_|github_pat_|glpat-|hf_|sk-|xox[a-z]-)(?=[\w-]*[A-Z\d])[\w-]{20}",
    r"PRIVATE KEY-----|\bAKIA\w{16}|\bAIza[\w-]{35}|\beyJ[\w-]+\.eyJ",
    r"hooks\.slack\.com/services/|discord\.com/api/webhooks/",
)
_SECRET_VALUE: Final = "|".join(_SECRET_VALUES)


def describes_machine(name: str, value: str) -> bool:
    """Return whether a variable would be wrong on another machine, or comes with the context."""
    is_thread_count = name in THREAD_VARIABLES or name == OPENMP_LIMIT
    if is_thread_count or is_locale_variable(name) or re.fullmatch(_ANY, name):
        return True
    if re.fullmatch(_PATHS, name):
        return "/" in value or not value
    if re.fullmatch(_WORDS, name):
        return not re.fullmatch(_NUMBER, value)
    if name in ("HOST", "HOSTNAME"):
        return value.partition(".")[0] == os.uname().nodename.partition(".")[0]
    # The activation of an environment sets these, and that of the job sets its own.
    prefixes = filter(None, map(os.environ.get, ("CONDA_PREFIX", "VIRTUAL_ENV")))
    return any(f"{prefix}/" in f"{value}/" for prefix in prefixes)


def is_credential(name: str, value: str) -> bool:
    """Return whether a variable is evidently a token, a password or a key, or contains one."""
    if re.search(_SECRET_VALUE, value):
        return True
    if re.search(_SECRET_NAME, name):
        is_switch = re.fullmatch(_SWITCH, value)
        return not (is_switch or re.fullmatch(_TOKENIZER_SETTING, f"{name}={value}"))
    return bool(re.search(_DOUBTFUL_NAME, name) and re.search(_RANDOM_VALUE, value))


def add_variables(plan: Plan) -> Plan:
    """Return a plan whose job has the variables that it inherits. Raises BadDescription."""
    job = plan.job
    if job.inherits_environment or job.clean or INHERITED_FIELD in job.verbatim:
        return plan
    here = find_current_directory()
    answers = read_answers(plan.sources.project or find_project_root(here) or here)
    provided = {*job.env, *job.secret_names, *job.parameters}
    if not job.can_inherit:
        return plan._replace(job=job._replace(env={**_list_answered(plan, answers), **job.env}))
    ordinary, credentials = run_once("variables", _divide_environment)
    candidates = os.environ if answers else ordinary
    inherited = {
        name: value
        for name, value in candidates.items()
        if name not in provided and answers.get(f"${name}", name in ordinary)
    }
    if error := validate_inherited(inherited):
        raise BadDescription(f"env: {error}")
    withheld = [name for name in credentials if name not in provided and f"${name}" not in answers]
    if withheld:
        notice = (
            f"credentials stay here: {', '.join(withheld)}; to send one, use --secret, or add"
            f" `send ${withheld[0]}` to {ANSWERS}"
        )
        plan = plan._replace(notices=[*plan.notices, notice])
    return plan._replace(job=job.with_fields(**{INHERITED_FIELD: inherited}))


def _divide_environment() -> tuple[dict[str, str], list[str]]:
    """Return the variables that travel by default, and the names of the credentials."""
    ordinary = {}
    credentials = []
    for name, value in sorted(os.environ.items()):
        if name.startswith(RESERVED_PREFIXES) or describes_machine(name, value):
            continue
        if is_credential(name, value):
            credentials.append(name)
        elif not validate_utf8(name + value):
            ordinary[name] = value
    return ordinary, credentials


def _list_answered(plan: Plan, answers: Mapping[str, bool]) -> dict[str, str]:
    """Return the variables of the `send` lines for `env`, which is stored unencrypted."""
    job = plan.job
    return {
        name: job.escape(value)
        for name, value in os.environ.items()
        if answers.get(f"${name}")
        and not (is_credential(name, value) or name in job.secret_names or name in job.parameters)
    }

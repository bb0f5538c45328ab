"""Only `trimast.process.user_paths` opens paths that a user can change.

Any other code of the agent that opens a path, or changes its owner or mode, is listed here with the
reason why no user can redirect it.
"""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Final

AGENT: Final = Path(__file__).parents[2] / "agent"
_FUNCTIONS: Final = {
    *("open", "chown", "lchown", "chmod", "truncate", "touch", "makedirs"),
    *("read_text", "read_bytes", "write_text", "write_bytes", "replace_file"),
    *("copyfile", "copy2", "copytree", "rmtree", "extract", "extractall"),
}
REVIEWED: Final = {
    "It uses only /proc, /sys, /dev and the agent's own files.": """
        auth/guard packs/segments packs/store packs/writer auth/backups:_open_draft
        checkpoints/snapshot:pack checkpoints/snapshot:_stage launcher/leases:_signal_container
        launcher/bridge launcher/cgroups/detection launcher/cgroups/files
        launcher/cgroups/v1 launcher/cgroups/v2 launcher/exec launcher/journal launcher/keeper
        launcher/fork:reset_oom_score launcher/fork:is_protected_from_oom launcher/log
        launcher/meter launcher/namespaces:__init__ launcher/oom_kills launcher/orphans
        launcher/proc_stat launcher/processes launcher/restrictions launcher/server
        launcher/task_cgroups launcher/unix_sockets
        launcher/stop:_is_runner runtime/range_plan:
        launcher/stop:_read_program launcher/fork:_name_process launcher/starter:_create_mount_point
        results/syncfs runtime/task_ports runtime/launcher_upgrade:_read_command_line
        runtime/podman/security_modules:stacks_profiles runtime/gpu_drivers:_count_pci_devices
        migrations:delete_obsolete_files
        runtime/bridge runtime/gpu_monitor runtime/isolation runtime/launcher_link
        runtime/podman/containers:_read_text runtime/podman/containers:_has_argument
        runtime/podman/images runtime/podman/mounts runtime/podman/records runtime/secrets
        runtime/podman/image_collector runtime/podman/pull_journal runtime/uids
        disk/deletions sandbox/trash:empty_trash sandbox/fetcher/cache
        migrations:take_over packs/sandbox_sealer:write_blob checkpoints/carried:copy_if_resting
        runtime/podman/exit_marker runtime/uses/routes runtime/loopbacks launcher/own_networks
        sandbox/file_clock sandbox/volumes:_read_fence sandbox/volumes:_make
        sandbox/volumes:_read_user sandbox/volumes:record_user
        server/core_failure server/incarnation server/journal server/self_tests server/work_dir
        sandbox/fetcher/unpack_worker server/machine_usage:_read_table server/starvation
    """,
    "It uses a sandbox or a volume itself, or a file beside it, in a directory of the agent.": """
        runtime/accounts runtime/preparation:prepare runtime/preparation:_share
        runtime/node_files:open_parent
        runtime/preparation:_grant_access sandbox/contents:write_sidecar
        migrations:_name_hidden_results migrations:_read_digests runtime/range_plan:_create_file
        sandbox/contents:read_sidecar launcher/placeholders:begin
        sandbox/sandboxes:open_to_container sandbox/sandboxes:_close_to_containers
        sandbox/sandboxes:owner_of sandbox/volumes:_hand_over checkpoints/listing:open
    """,
    "It does so only in an agent that has the rights of its tasks.": """
        environments/caches:_move_to_trash
    """,
    "It uses a cache or the files of a build, whose names are in directories of the agent.": """
        environments/builds:create environments/builds:write environments/builds:read_log
        environments/builds:_provide_tool environments/builds:_copy_for_all
        environments/builds:add_program
        environments/caches:make_passable environments/caches:make_private
    """,
    "The user cannot enter the sandbox yet.": """
        runtime/preparation:_create_file runtime/preparation:_fill_sandbox
        runtime/preparation:_make_tmp
    """,
    "It works relative to a descriptor, and follows no link.": """
        runtime/node_files:_remove_directory runtime/node_files:_stage
        runtime/node_files:_change_mode
        sandbox/fetcher/sandbox_tree:symlink sandbox/placeholders:create_placeholders
        checkpoints/snapshot:_pin checkpoints/snapshot:_open
    """,
    "It runs as the user of the task.": """
        ranges/runner runtime/range_plan:_can_use_python
        launcher/relay environments/compile_bytecode environments/install_conda
        runtime/preparation:_make_runtime_directory
    """,
    "It opens a stream, not a path.": """
        mesos/executor_api:_stream sandbox/fetcher/job_inputs:open server/effects:perform
        checkpoints/downloads:_request checkpoints/downloads:_report_conflicts
        packs/holder:_request checkpoints/builder:_add_file checkpoints/builder:stage_resting
        sandbox/fetcher/archives:_unpack_tar sandbox/fetcher/archives:_unpack_zip
        environments/activation:read_variables runtime/uses/forwarder:_bind
    """,
}
"""Modules and functions, by the reason why they are safe."""


def find_calls(node: ast.AST, function: str = "") -> Iterator[str]:
    """Yield the enclosing function of each call that resolves a path."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = node.name
    if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in _FUNCTIONS:
        call = ast.unparse(node)
        starts_component = call.startswith("self.") and call.endswith(".open()")
        opens_null = call.startswith("os.open(os.devnull,")
        if not (starts_component or opens_null):
            yield function
    for child in ast.iter_child_nodes(node):
        yield from find_calls(child, function)


def test_only_one_module_opens_the_paths_of_users() -> None:
    reviewed = {place for places in REVIEWED.values() for place in places.split()}
    found = set[str]()
    for path in AGENT.rglob("*.py"):
        module = str(path.relative_to(AGENT).with_suffix(""))
        for function in find_calls(ast.parse(path.read_text())):
            found.add(module if module in reviewed else f"{module}:{function}")
    assert found == reviewed

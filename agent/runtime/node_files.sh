#!/bin/bash
# Lets the sandboxes of a job with `nodes` stand in for a shared directory. nodes.py joins this file with node.sh.
#
# The first node sends its changes to a node before tasks start there, and fetches that node's changes when they have
# ended. A change is a difference from `known.PEER`, the listing that both sides last agreed on, so no clocks are compared.
# Listings are sorted. Each line has a path, the byte 1 and the version of the file, and ends with the byte 0.

# Lists the current directory, without what belongs to one node.
_list_files() {
    local _path _own=(-path ./stdout -o -path ./stderr -o -path './.trimast*' -o -path ./.tmp -o -path ./.cache)
    _own+=(-o -path './std???.rotated.*' -o -name __pycache__)
    while read -r _path; do
        [[ $_path != "$MESOS_SANDBOX"/* ]] || _own+=(-o -path ".${_path#"$MESOS_SANDBOX"}")
    done < <(echo "$TRIMAST_CHECKPOINT" && cut -d ' ' -f 5 /proc/self/mountinfo)
    find . -mindepth 1 \( "${_own[@]}" \) -prune -o -type d -printf '%p/\1\0' \
        -o -type f,l -printf '%p\1%y %m %s %T@\0' 2>/dev/null | LC_ALL=C sort -z
}

_cut_paths() {
    cut -zd $'\1' -f 1 "$@"
}

# Prints the lines of the listing $1 whose paths are in the list $2, or with `-v 1` those whose paths are not.
_select_files() {
    join -zt $'\1' "${@:3}" "$1" "$2"
}

# Enters the sandbox, and prepares the exchange with the node $1.
_begin_exchange() {
    export LC_ALL=C
    set -o pipefail
    _known=$_state/known.$1 _work=$_state/exchange.$1
    cd "$MESOS_SANDBOX" && rm -rf "$_work" && mkdir "$_work" || return
    [[ -e $_known ]] || cp "$_state/initial" "$_known"
}

# Prints the paths that were removed since the last exchange, an empty path, and an archive of the changed files.
_pack_changes() {
    comm -z23 <(_cut_paths "$_known") <(_cut_paths "$_work/now") && printf '\0' || return
    comm -z13 "$_known" "$_work/now" | _cut_paths |
        tar -c --format=posix --null --no-recursion --ignore-failed-read --warning=none -T -
    (($? <= 1)) && mv "$_work/now" "$_known"
}

# Takes the files that both sides have changed out of the received ones. One that differs gets the name PATH.nodePEER.
_resolve_conflicts() {
    local _path
    _select_files "$_work/received" "$_work/own" | sed -zn 's/\x01f .*//p' >"$_work/contested"
    (cd "$_work/files" && xargs -0r b2sum -z <"$_work/contested") | sort -z >"$_work/sums"
    xargs -0r b2sum -z <"$_work/contested" 2>/dev/null | sort -z | comm -z13 - "$_work/sums" | cut -zb 131- |
        sort -z >"$_work/conflicts"
    while IFS= read -rd '' _path; do
        mv -T --backup=numbered "$_work/files/$_path" "$_path.node$1" || return
    done <"$_work/conflicts"
    if IFS= read -rd '' _path <"$_work/conflicts"; then
        _path=${_path#./}
        echo "trimast: several nodes have written $_path, and the version of node $1 is in $_path.node$1;" \
            "put the rank into the file's name, or write it to \$TMPDIR" >&2
    fi
    (cd "$_work/files" && xargs -0r rm -f <"$_work/own")
}

# Applies the output of `_pack_changes` on the node $1. No file that has changed here is replaced or removed.
_unpack_changes() {
    local _path
    while IFS= read -rd '' _path && [[ $_path ]]; do printf '%s\0' "$_path"; done >"$_work/removed"
    mkdir "$_work/files" && tar -xp --warning=none -C "$_work/files" || return
    find "$_work/files" -type d ! -perm -u+w -exec chmod u+w {} +
    (cd "$_work/files" && _list_files) >"$_work/received"
    [[ -s $_work/received || -s $_work/removed ]] || return 0

    exec 8>"$_state/sandbox.lock" && flock 8 || return
    _list_files | comm -z13 "$_known" - | grep -zav $'\1$' >"$_work/changed"
    _cut_paths "$_work/changed" >"$_work/own"
    comm -z23 "$_work/removed" "$_work/own" | sort -zr | xargs -0r rm -fd 2>/dev/null
    _resolve_conflicts "$1" && cp -RPl --remove-destination "$_work/files/." . || return
    # The command would take one node's part of a file for the whole.
    [[ ! -s $_work/conflicts ]] || return
    {
        _select_files "$_known" <(_cut_paths "$_work/received" | sort -zm - "$_work/removed") -v 1
        _select_files "$_work/received" "$_work/own" -v 1
        _select_files "$_work/changed" "$_work/contested"
    } | sort -z >"$_work/known" && mv "$_work/known" "$_known" && rm -rf "$_work"
}

_accept_changes() {
    _begin_exchange "$1" && _unpack_changes "$1"
}

_send_changes() {
    _begin_exchange "$1" || return
    _list_files >"$_work/now"
    [[ $(comm -z3 "$_known" "$_work/now" | wc -c) != 0 ]] || return 0
    _pack_changes | "$TRIMAST_RSH" --bulk "$1" _accept_changes "$TRIMAST_TASK_NUMBER"
}

_fetch_changes() {
    "$TRIMAST_RSH" "$1" _send_changes 0
}

# Calls `_send_changes` or `_fetch_changes` for the node $2, and does nothing except on the first node.
_exchange() (
    ((TRIMAST_TASK_NUMBER == 0 && $2 != 0)) && [[ -d $_state ]] || exit 0
    trap '' "${_stop_signals[@]}"
    exec </dev/null 9>"$_state/known.$2.lock"
    flock 9 && [[ ! -e $_state/diverged ]] && { [[ -e $_state/ended && $_is_last != 1 ]] || "_$1_changes" "$2"; } && exit
    # The script may ignore the exit code, so this also fails the job.
    : >"$_state/diverged"
    _fail "cannot exchange the changed files with node $2"
)

# trimast-exchange send|fetch NODE...
_exchange_with_all() {
    local _node
    trap '' "${_stop_signals[@]}"
    for _node in "${@:2}"; do _exchange "$1" "$_node" & done
    wait
    [[ ! -e $_state/diverged ]]
}

# Fetches what no step has, after the end of the command.
_exchange_finally() (
    local _is_last=1
    trap '' "${_stop_signals[@]}"
    # During a stop, tasks may outlive the command to save their work.
    [[ ! -e $_state/stopping ]] || flock "$_state/calls" true
    : >"$_state/ended"
    _exchange_with_all fetch "${!_hosts[@]}"
)

# Deletes what the first node has too, so that the job has each result once.
_remove_copies() {
    _begin_exchange 0 || return
    _list_files | comm -z12 "$_known" - | comm -z23 - "$_state/initial" | _cut_paths | sort -zr | xargs -0r rm -fd
} 2>/dev/null

# trimast-rank COMMAND...
#
# Open MPI waits for its ranks, but not for `trimast-rsh`. So the last rank of a node has its files fetched.
_run_rank() {
    local _code _ended=$_state/ranks.$PPID
    ((TRIMAST_TASK_NUMBER)) || exec "$@"
    trap : "${_stop_signals[@]}"
    "$@"
    _code=$?
    echo >>"$_ended"
    if (($(wc -l <"$_ended") == OMPI_COMM_WORLD_LOCAL_SIZE)); then
        "$TRIMAST_RSH" 0 _exchange fetch "$TRIMAST_TASK_NUMBER" </dev/null || ((_code)) || _code=255
    fi
    return $_code
}

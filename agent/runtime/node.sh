#!/bin/bash
# Runs in each instance of a job with `nodes`: the first one runs the command, and the others wait for its exit.
#
# nodes.py puts this program into the task's environment, after mpi.sh, and defines `_key_file` and `_lost_code`.
# The name under which the program is called selects its function; see the end. It needs bash, coreutils and flock.
set +eu +o pipefail
# The sandbox has one path on all nodes.
_state=${TRIMAST_NODE_STATE:-$MESOS_SANDBOX/.trimast-node}
_stop_signals=(TERM INT HUP QUIT USR1 USR2)
_verdict_wait_s=10
IFS=, read -ra _hosts <<<"$TRIMAST_NODE_HOSTS"

_fail() {
    echo "trimast: $1" >&2
    exit 255
}

# Gives a built environment one path on all nodes, and makes each mpiexec use `trimast-rsh` in the place of ssh.
_export_node_variables() {
    local _name _rsh=$_state/trimast-rsh
    if [[ $TRIMAST_PYTHON && $TRIMAST_PYTHON == "${VIRTUAL_ENV:-$CONDA_PREFIX}/bin/python" ]]; then
        _prefix=${TRIMAST_PYTHON%/bin/python}
        for _name in $(compgen -e); do
            [[ ${!_name} != *"$_prefix"* ]] || export "$_name=${!_name//"$_prefix"/$_state/environment}"
        done
    fi
    export TRIMAST_NODE_STATE=$_state TRIMAST_NODE_PREFIX=$_prefix TRIMAST_RSH=$_rsh
    # MPICH would give all ranks the environment of the first node, and so its GPUs.
    export HYDRA_LAUNCHER=rsh HYDRA_LAUNCHER_EXEC=$_rsh HYDRA_HOST_FILE=$_state/mpich-hosts HYDRA_RMK=user HYDRA_ENV=none
    export OMPI_MCA_plm_rsh_agent=$_rsh OMPI_MCA_orte_default_hostfile=$_state/ompi-hosts
    export PRTE_MCA_plm_ssh_agent=$_rsh PRTE_MCA_prte_default_hostfile=$_state/ompi-hosts
    export OMPI_MCA_plm_rsh_no_tree_spawn=1 OMPI_MCA_orte_leave_session_attached=1
    export PRTE_MCA_plm_ssh_no_tree_spawn=1 PRTE_MCA_prte_leave_session_attached=1
    # Beside the variables of Slurm, Open MPI would call srun.
    export OMPI_MCA_plm=^slurm OMPI_MCA_ras=^slurm PRTE_MCA_plm=^slurm PRTE_MCA_ras=^slurm
    export I_MPI_HYDRA_BOOTSTRAP=rsh I_MPI_HYDRA_BOOTSTRAP_EXEC=$_rsh I_MPI_HYDRA_HOST_FILE=$_state/mpich-hosts
    export I_MPI_HYDRA_BRANCH_COUNT=0 I_MPI_PIN=${I_MPI_PIN:-off} I_MPI_GTOOL=${I_MPI_GTOOL:-$_state/trimast-intel-rank:all}
    _export_mpi_guards "$_state"
    # MPICH would otherwise publish the name of this machine, which the others may not resolve.
    [[ $TRIMAST_NODE_INTERFACE ]] || return 0
    export HYDRA_IFACE=${HYDRA_IFACE:-$TRIMAST_NODE_INTERFACE} I_MPI_HYDRA_IFACE=${I_MPI_HYDRA_IFACE:-$TRIMAST_NODE_INTERFACE}
}

_start() {
    local _tasks _node _name
    _export_node_variables
    mkdir "$_state" "$_state/names" && mkfifo "$_state/events" || exit
    [[ -z $_prefix ]] || ln -s "$_prefix" "$_state/environment" || exit
    printf '#!/bin/bash\n%s\n' "$TRIMAST_NODE_RUNTIME" >"$_state/trimast-rsh" || exit
    chmod +x "$_state/trimast-rsh" && _install_mpi_guards "$_state" || exit
    for _name in node exchange rank intel-rank; do ln -s trimast-rsh "$_state/trimast-$_name" || exit; done
    _begin_exchange || exit
    IFS=, read -ra _tasks <<<"$TRIMAST_NODE_TASKS"
    for _node in "${!_hosts[@]}"; do
        echo "${_hosts[_node]}:${_tasks[_node]}" >>"$_state/mpich-hosts"
        echo "${_hosts[_node]} slots=${_tasks[_node]}" >>"$_state/ompi-hosts"
    done
    # After the exec, /proc has the initial environment of this node. A file would put secrets on the disk.
    exec "$_state/trimast-node" "$@"
}

# trimast-rsh NODE COMMAND...
#
# As with ssh, a shell on the node runs the words, and the exit code is 255 if the connection fails. NODE is an address,
# a number, or on the first node a host name. The command gets this directory, and the node's own environment with the
# changes that were made here.

_print_changed_environment() {
    local _entry _name _pid
    local -A _initial
    read -r _pid <"$_state/pid"
    while IFS= read -rd '' _entry; do _initial[${_entry%%=*}]=${_entry#*=}; done <"/proc/$_pid/environ" || return
    for _name in $(compgen -e); do
        [[ $_name =~ ^(_|SHLVL|PWD|OLDPWD|SHELLOPTS|BASHOPTS)$ ]] && continue
        [[ -v _initial[$_name] && ${_initial[$_name]} == "${!_name}" ]] || echo "export $_name=${!_name@Q}"
    done
    for _name in "${!_initial[@]}"; do
        [[ ! $_name =~ ^[A-Za-z][A-Za-z0-9_]*$ || -v $_name ]] || echo "unset $_name"
    done
    declare -fx
    umask -p
    echo "ulimit -S -s $(ulimit -S -s) -n $(ulimit -S -n) 2>/dev/null"
}

# Sends the script $1 and then stdin, in the chunks of an HTTP request.
_send_input() {
    local _chunk=$_state/chunk.$$ _size LC_ALL=C
    printf '%x\r\n%s\0\r\n' $((${#1} + 1)) "$1"
    while dd bs=4M count=1 status=none of="$_chunk" && [[ -s $_chunk ]]; do
        _size=$(stat -c %s "$_chunk") && printf '%x\r\n' "$_size" && cat "$_chunk" && printf '\r\n' || return
    done
    printf '0\r\n\r\n'
} 2>/dev/null

# Copies the response to stdout and stderr, and returns the exit code. See agent/server/node_routes.py.
_receive_output() {
    local _status _line _size _kind
    read -r _ _status _ || _fail "the agent of this node has closed the connection"
    while read -r _line && [[ $_line != $'\r' ]]; do :; done
    [[ $_status == 200 ]] || _fail "the agent of this node refuses the command (HTTP $_status)"
    while read -r _size && read -rN1 _kind; do
        _size=$((16#${_size%$'\r'} - 1))
        case $_kind in
        o) head -c $_size || return 255 ;;
        e) head -c $_size >&2 || return 255 ;;
        x) read -rN $_size _status && return "$_status" ;;
        esac
        read -r _line
    done
    _fail "the agent of this node has closed the connection"
}

# Sends the head of a request for the path $1, with further headers, and leaves the connection in `_agent`.
_call_agent() {
    local _key _host=${TRIMAST_NODE_AGENT%:*}
    _key=$(<"$TRIMAST_SECRETS/$_key_file") || _fail "cannot read the key of this job"
    exec {_agent}<>"/dev/tcp/${_host//[][]/}/${TRIMAST_NODE_AGENT##*:}" || _fail "cannot reach the agent of this node"
    printf '%s\r\n' "POST $1 HTTP/1.1" "Host: $TRIMAST_NODE_AGENT" "Trimast-Task: $TRIMAST_TASK_ID" \
        "Trimast-Node-Key: $_key" "${@:2}" "" >&"$_agent"
}

_rsh() {
    local _number _script _agent _sender _code _launcher= _call
    _node=
    case $* in
    *hydra_pmi_proxy* | *hydra_bstrap_proxy*) _launcher=mpich ;;
    *[op]rted\ *) _launcher=open-mpi ;;
    esac
    # MPICH would wait forever for a proxy that cannot start. It gets a moment to print the cause.
    [[ $_launcher != mpich ]] || trap '(($? != 127)) && [[ $_node ]] || { sleep 1; kill -KILL $PPID; }' EXIT
    while [[ $1 == -* ]]; do shift; done
    for _number in "${!_hosts[@]}"; do
        if [[ -z $_node && ($1 == "$_number" || $1 == "${_hosts[_number]}") ]]; then _node=$_number; fi
    done
    [[ $_node || ! -f $_state/names/${1%%.*} ]] || _node=$(<"$_state/names/${1%%.*}")
    [[ $_node ]] || _fail "$1 is not a node of this job, which has $TRIMAST_NODE_HOSTS"
    shift
    # The processes on the other node get a stop signal there, and need this connection until they have exited.
    trap '' "${_stop_signals[@]}"
    [[ -z $_launcher ]] || _exchange send "$_node" || exit 127
    if [[ $1 != _watch ]]; then exec {_call}>>"$_state/calls" && flock -s "$_call"; fi
    _script=$(_print_changed_environment) || _fail "cannot read the initial environment of this node"
    [[ -z $_launcher || -z $SLURM_NODEID ]] || _script+=$'\n'"export SLURM_NODEID=$_node SLURMD_NODENAME=${_hosts[_node]}"
    _script+=$'\n'"mkdir -p ${PWD@Q} && cd ${PWD@Q} || exit 255"$'\n'$*
    [[ -z $TRIMAST_NODE_PREFIX ]] || _script=${_script//"$TRIMAST_NODE_PREFIX"/$_state/environment}
    _call_agent /nodes/call "Transfer-Encoding: chunked" "Trimast-Node: $_node"
    # With its own process group, the sender can be killed together with a `dd` that waits for input.
    set -m
    _send_input "$_script" <&0 >&"$_agent" &
    _sender=$!
    set +m
    disown
    (_receive_output <&"$_agent")
    _code=$?
    kill -KILL -- "-$_sender" 2>/dev/null
    rm -f "$_state/chunk.$$"
    [[ $_launcher != mpich ]] || _exchange fetch "$_node" || _code=127
    exit $_code
}

# The other end of `trimast-rsh`.
_serve() {
    local _script
    _export_node_variables
    IFS= read -rd '' _script || exit 255
    until [[ -s $_state/pid ]]; do sleep 0.02; done
    trap : "${_stop_signals[@]}"
    eval "$_script"
}

# Files
#
# The agents exchange the changed files around each step; see node_files.py.

# Asks the agent for the action $1, with the other arguments.
_ask_for_files() (
    local _agent IFS=$'\n' LC_ALL=C
    local _body=$*
    unset IFS
    trap '' "${_stop_signals[@]}"
    _call_agent /nodes/files "Content-Length: ${#_body}"
    printf %s "$_body" >&"$_agent"
    _receive_output <&"$_agent"
)

_begin_exchange() {
    local _path _own=()
    while read -r _path; do
        [[ $_path != "$MESOS_SANDBOX"/* ]] || _own+=("${_path#"$MESOS_SANDBOX"/}")
    done < <(echo "$TRIMAST_CHECKPOINT" && cut -d ' ' -f 5 /proc/self/mountinfo)
    _ask_for_files begin "${_own[@]}"
}

# trimast-exchange send|fetch NODE...
#
# It does nothing except on the first node.
_exchange() {
    ((TRIMAST_TASK_NUMBER == 0)) && [[ -d $_state && (! -e $_state/ended || $_is_last) ]] || return 0
    [[ ! -e $_state/diverged ]] && _ask_for_files "$@" && return
    # The script may ignore the exit code, so this also fails the job.
    : >"$_state/diverged"
    return 255
}

# Fetches what no step has, after the end of the command.
_exchange_finally() (
    local _is_last=1
    trap '' "${_stop_signals[@]}"
    # During a stop, tasks may outlive the command to save their work.
    [[ ! -e $_state/stopping ]] || flock "$_state/calls" true
    : >"$_state/ended"
    _exchange fetch "${!_hosts[@]}"
)

# trimast-rank COMMAND...
#
# Open MPI waits for its ranks, but not for `trimast-rsh`. So the last rank of a node has its files fetched.
_run_rank() {
    local _code _ended=$_state/ranks.$PPID
    # Open MPI would try the bridges of agents, which have one address on all nodes.
    if [[ -z $OMPI_MCA_btl_tcp_if_include$OMPI_MCA_btl_tcp_if_exclude && $(</proc/net/dev) =~ (trimast|podman)[0-9]+: ]]; then
        export OMPI_MCA_btl_tcp_if_include=$TRIMAST_NODE_INTERFACE
    fi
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

# trimast-intel-rank COMMAND...
#
# Intel MPI gives all ranks the environment of the first node, and so its GPUs. The parent has that of this node.
_run_intel_rank() {
    local _entry
    while IFS= read -rd '' _entry; do
        [[ ! $_entry =~ ^(TRIMAST_|SLURMD?_NODE|[A-Z]+_(VISIBLE_DEVICES|SOCKET_IFNAME)=) ]] || export "$_entry"
    done <"/proc/$PPID/environ"
    [[ $(type -P -- "$1") || ! -x $1 ]] || set -- "./$1" "${@:2}"
    exec "$@"
}

# The life of an instance
#
# The first node keeps a `_watch` running on each other node. Its end is how either side learns that the other is gone.

# Only the agent signals this process, and then all agents do. So srun need not pass the signal on to other nodes.
_note_stop() {
    _is_stopping=1
    : >"$_state/stopping"
}

_watch() {
    local _request _files
    trap '' "${_stop_signals[@]}"
    exec 3>"$_state/events"
    echo watched >&3
    echo "ready ${HOSTNAME%%.*}"
    read -r _request _files || return
    [[ $_files == keep ]] || _ask_for_files leave
    echo left
    [[ $_request != release ]] || echo released >&3
}

# Keeps an instance alive while the first node uses it. Unless the command succeeds, the leader stops the instance.
_hold() {
    local _event _events _is_stopping=
    trap _note_stop "${_stop_signals[@]}"
    # An open for writing too does not block, and a signal does not end a `read` without a timeout.
    exec {_events}<>"$_state/events"
    until [[ $_is_stopping ]] || read -rt 0.2 -u "$_events" _event; do :; done
    [[ $_event ]] || exit 1
    exec 3<"$_state/events" {_events}>&-
    read -ru 3 _event
    [[ $_event != released ]] || exit 0
    # The signal also reaches `sleep`, and bash would report that in the job's output.
    until [[ $_is_stopping ]]; do sleep 0.2; done 2>/dev/null
    exit 1
}

# Turns the output of the `_watch` on the node $1 into events.
_report_watch() {
    local _event _name
    trap '' "${_stop_signals[@]}"
    while read -r _event _name; do
        [[ -z $_name || -e $_state/names/$_name ]] || echo "$1" >"$_state/names/$_name"
        echo "$_event $1"
        [[ $_event != left ]] || return
    done
    echo "lost $1"
}

# Waits for $2 events of the kind $1, and leaves the last value in `_value`. Returns 1 if a node is lost first.
_await() {
    local _event _left=$2
    while ((_left)); do
        read -r -u "$_events" _event _value || continue
        [[ $_event != lost ]] || return 1
        [[ $_event != "$1" ]] || _left=$((_left - 1))
    done
}

# Exits with $1 after the loss of a node. If that node has failed, as at its memory limit, the leader must learn it first.
_give_up() {
    echo "trimast: node $_value (${_hosts[_value]}) is lost" >&2
    [[ ! -s $_state/command ]] || kill -KILL -- "-$(<"$_state/command")" 2>/dev/null
    SECONDS=0
    until [[ $_is_stopping ]] || ((SECONDS >= _verdict_wait_s)); do sleep 0.2; done 2>/dev/null
    exit "$1"
}

_run_command() {
    local _code _watch
    for _watch in "${_watches[@]}"; do exec {_watch}>&-; done
    trap : "${_stop_signals[@]}"
    set -m
    "$@" <&0 {_events}>&- &
    echo $! >"$_state/command"
    set +m
    # A plain `wait` returns early if a signal arrives.
    { while kill -0 $!; do wait $!; done; wait $!; } 2>/dev/null
    _code=$?
    _exchange_finally {_events}>&- || ((_code)) || _code=1
    echo "exited $((_code == _lost_code ? 1 : _code))" >&"$_events"
}

_lead() {
    local _events _watches=() _watch _node _value _code _request=release _is_stopping=
    trap _note_stop "${_stop_signals[@]}"
    trap : PIPE
    exec {_events}<>"$_state/events"
    echo 0 >"$_state/names/${HOSTNAME%%.*}"
    for ((_node = 1; _node < ${#_hosts[@]}; _node++)); do
        exec {_watch}> >(trap '' "${_stop_signals[@]}" && "$TRIMAST_RSH" $_node _watch | _report_watch $_node >&"$_events")
        _watches+=("$_watch")
    done
    _await ready ${#_watches[@]} || _give_up 1
    [[ -z $_is_stopping ]] || exit 1
    _run_command "$@" <&0 &
    _await exited 1 || _give_up $_lost_code
    _code=$_value
    rm "$_state/command"
    # Only a node that responds now has not died during the command, whose exit code would then mean nothing.
    if ((_code)); then
        _request=stay
        # The cause may be that another node has reached its memory limit, which its agent notices a moment later.
        [[ $_is_stopping ]] || sleep 1
    fi
    [[ ! -e $_state/diverged ]] || _request+=" keep"
    for _watch in "${_watches[@]}"; do echo $_request >&"$_watch"; done 2>/dev/null
    _await left ${#_watches[@]} || _give_up $_lost_code
    exit "$_code"
}

case ${0##*/} in
trimast-start) _start "$@" ;;
trimast-serve) _serve ;;
trimast-rsh) _rsh "$@" ;;
trimast-exchange) trap '' "${_stop_signals[@]}" && _exchange "$@" ;;
trimast-rank) _run_rank "$@" ;;
trimast-intel-rank) _run_intel_rank "$@" ;;
trimast-node)
    trap 'rm -rf "$_state"' EXIT
    echo $$ >"$_state/pid"
    if ((TRIMAST_TASK_NUMBER == 0)); then _lead "$@"; else _hold; fi
    ;;
esac

#!/bin/bash
# Runs a job that has `nodes` or was written for Slurm, and stands in for Slurm's commands within that job.
#
# batch.py puts this program into the job's environment, so agents need nothing but bash, coreutils and util-linux. It
# also defines the options of srun. The name under which the program is called selects its function; see the end.
#
# The names of functions and private variables begin with an underscore. Otherwise they could replace those that the
# script has exported for its tasks.
set +eu -o pipefail
_state=$TRIMAST_SLURM_STATE
_stop_signals=(TERM INT HUP QUIT USR1 USR2)
# With several nodes, the agent provides these variables and `TRIMAST_RSH`; see agent/runtime/node.sh.
IFS=, read -ra _hosts <<<"${TRIMAST_NODE_HOSTS:-$SLURM_NODELIST}"
_own_node=0
[[ -z $TRIMAST_NODE_HOSTS ]] || _own_node=$TRIMAST_TASK_NUMBER

# Fails the whole job. Few scripts check exit codes, so they would continue and succeed without their work.
_refuse() {
    if ((_own_node)); then
        _run_on 0 "${0##*/}" _refuse "$1" </dev/null
        exit 1
    fi
    echo "trimast: ${0##*/}: $1" | tee -a "$_state/refusal" >&2
    _send_signal KILL script
    exit 1
}

# Calls a function of this program on the node $1, under the name $2. The rest are the function and its arguments.
_run_on() {
    local _words=("$_state/bin/$2" --trimast-call "${@:3}")
    "$TRIMAST_RSH" "$1" exec "${_words[@]@Q}"
}

# Calls a function on all nodes but this one at the same time, and fails if any of these calls does.
_run_on_others() {
    local _node _children=()
    for _node in "${!_hosts[@]}"; do
        ((_node != _own_node)) || continue
        "$1" "$_node" "${@:2}" </dev/null &
        _children+=($!)
    done
    _wait_for_all "${_children[@]}"
}

# Sends the signal $1 to the processes that `_become` has recorded on this node under names that begin with $2.
_send_signal() {
    kill -s "$1" $(cat "$_state/pids/$2"*)
} 2>/dev/null

_broadcast_signal() {
    _run_on_others _run_on srun _send_signal "$@" 2>/dev/null
    _send_signal "$@"
}

# Replaces this subshell with a command, and records its pid under the name $1.
_become() {
    echo $BASHPID >"$_state/pids/$1"
    shift
    export SLURM_TASK_PID=$BASHPID
    trap - "${_stop_signals[@]}"
    exec "$@"
}

# Returns the exit code of a child. A plain `wait` returns early if a signal arrives.
_wait_for() {
    while kill -0 "$1"; do wait "$1"; done
    wait "$1"
} 2>/dev/null

# Returns the highest exit code of some children.
_wait_for_all() {
    local _child _code _worst_code=0
    for _child; do
        _wait_for "$_child"
        _code=$?
        ((_code <= _worst_code)) || _worst_code=$_code
    done
    return $_worst_code
}

# Prints a path with the filename patterns of sbatch(1) replaced.
_expand_path() {
    local _rest=$1 _value _width
    if [[ $_rest == *\\* ]]; then
        printf %s "${_rest//\\/}"
        return
    fi
    while [[ $_rest =~ ^([^%]*)%([0-9]*)(.)(.*)$ ]]; do
        printf %s "${BASH_REMATCH[1]}"
        _width=${BASH_REMATCH[2]}
        _rest=${BASH_REMATCH[4]}
        case ${BASH_REMATCH[3]} in
        %) _value=% ;;
        A) _value=${SLURM_ARRAY_JOB_ID:-$SLURM_JOB_ID} ;;
        a) _value=${SLURM_ARRAY_TASK_ID:-4294967294} ;;
        J) _value=$SLURM_JOB_ID${SLURM_STEP_ID:+.$SLURM_STEP_ID} ;;
        j) _value=$SLURM_JOB_ID ;;
        N) _value=$SLURMD_NODENAME ;;
        n) _value=$SLURM_NODEID ;;
        s) _value=${SLURM_STEP_ID:-batch} ;;
        t) _value=$SLURM_PROCID ;;
        u) _value=$SLURM_JOB_USER ;;
        x) _value=$SLURM_JOB_NAME ;;
        *) _value=%$_width${BASH_REMATCH[3]} ;;
        esac
        if [[ $_width && $_value =~ ^[0-9]+$ ]]; then
            printf "%0${_width}d" $((10#$_value))
        else
            printf %s "$_value"
        fi
    done
    printf %s "$_rest"
}

# Creates or truncates the files for the patterns `_output` and `_error`.
_create_output_files() {
    local _pattern _path
    for _pattern in "$_output" "$_error"; do
        [[ $_pattern ]] || continue
        _path=$(_expand_path "$_pattern")
        mkdir -p -- "$(dirname -- "$_path")"
        true >>"$_path" || _refuse "cannot write the output file $_path"
        # A file with the default name may be from another cluster, whose job had the same id.
        [[ -z $_open_mode && $_pattern =~ ^slurm-(%j|%A_%a)\.out$ ]] && continue
        [[ $_open_mode == append ]] || true >"$_path"
    done
}

# Connects the streams of this subshell to the files for the patterns `_output`, `_error` and `_input`.
_redirect_streams() {
    [[ -z $_output ]] || exec >>"$(_expand_path "$_output")" 2>&1 || exit
    [[ -z $_error ]] || exec 2>>"$(_expand_path "$_error")" || exit
    [[ -z $_input ]] || exec <"$(_expand_path "$_input")" || exit
}

# The job

# Replaces the requests of an exclusive job with the size of its first node.
_export_whole_agent() {
    local _gpus _cpus=${TRIMAST_CPUS%.*} _nodes=${#_hosts[@]}
    IFS=, read -ra _gpus <<<"$TRIMAST_GPUS"
    ((_cpus >= SLURM_CPUS_ON_NODE)) || _cpus=$SLURM_CPUS_ON_NODE
    export SLURM_CPUS_ON_NODE=$_cpus SLURM_JOB_CPUS_PER_NODE=$_cpus SLURM_MEM_PER_NODE=$TRIMAST_MEMORY_MIB
    ((_nodes == 1)) || SLURM_JOB_CPUS_PER_NODE+="(x$_nodes)"
    ((${#_gpus[@]})) || return 0
    export SLURM_GPUS_ON_NODE=${#_gpus[@]} SLURM_GPUS=${SLURM_GPUS:-$((${#_gpus[@]} * _nodes))}
}

_export_job_variables() {
    local _checksum _first_id _id _node=${HOSTNAME%%.*}
    read -r _first_id _id <<<"$TRIMAST_SLURM_IDS"
    if [[ -z $_id ]]; then
        # A job may have no ids. A hash is also below 2^31, and the same in every attempt.
        _checksum=$(cksum <<<"$TRIMAST_JOB")
        _first_id=$((100000000 + ${_checksum%% *} % 2000000000))
        _id=$((_first_id + TRIMAST_TASK_NUMBER))
    fi
    [[ -z $SLURM_ARRAY_TASK_ID ]] || export SLURM_ARRAY_JOB_ID=$_first_id
    export SLURM_JOB_ID=$_id SLURM_JOBID=$_id SLURMD_NODENAME=$_node SLURM_CLUSTER_NAME=trimast
    if [[ $TRIMAST_NODE_HOSTS ]]; then
        SLURMD_NODENAME=$_hosts
    else
        # Tasks connect to the first node of the list.
        getent ahosts "$_node" &>/dev/null || _node=localhost
        _hosts=("$_node")
        # The mpiexec of MPICH and of Intel MPI would otherwise ask Slurm to start its processes.
        export HYDRA_LAUNCHER=fork I_MPI_HYDRA_BOOTSTRAP=fork
    fi
    export SLURM_JOB_NODELIST=${TRIMAST_NODE_HOSTS:-$_node} SLURM_JOB_NUM_NODES=${#_hosts[@]}
    export SLURM_NODELIST=$SLURM_JOB_NODELIST SLURM_NNODES=$SLURM_JOB_NUM_NODES
    export SLURM_NODEID=0 SLURM_PROCID=0 SLURM_LOCALID=0 SLURM_GTIDS=0
    export SLURM_JOB_UID=$UID SLURM_JOB_USER=${USER:-$(id -un 2>/dev/null)}
    [[ $SLURM_SUBMIT_DIR != . ]] || SLURM_SUBMIT_DIR=$PWD
    export SLURM_SUBMIT_DIR=${SLURM_SUBMIT_DIR:-$MESOS_SANDBOX} SLURM_TMPDIR=$_state/tmp
    ((TRIMAST_ATTEMPT == 0)) || export SLURM_RESTART_COUNT=$TRIMAST_ATTEMPT
    [[ -z $TRIMAST_SLURM_EXCLUSIVE ]] || _export_whole_agent
    [[ -z $SLURM_GPUS ]] || export SLURM_JOB_GPUS=$TRIMAST_GPUS
    # Open MPI would bind the ranks of all jobs on a machine to its first cores.
    export OMPI_MCA_hwloc_base_binding_policy=${OMPI_MCA_hwloc_base_binding_policy:-none}
    export PRTE_MCA_hwloc_default_binding_policy=${PRTE_MCA_hwloc_default_binding_policy:-none}
    # An exported TMPDIR may exist only on the submitter's machine. Slurm replaces it, too.
    if [[ $TMPDIR && ! -w $TMPDIR ]] && ! mkdir -m 700 -- "$TMPDIR"; then
        echo "trimast: TMPDIR is /tmp instead" >&2
        TMPDIR=/tmp
    fi
}

# Fills the directory `_state` of this node.
_install_commands() {
    local _name _profile
    mkdir -p "$_state"/{bin,pids,slots,tmp} || exit
    if [[ $TRIMAST_SLURM_SCRIPT ]]; then
        printf %s "$TRIMAST_SLURM_SCRIPT" >"$_state/slurm_script" || exit
        chmod +x "$_state/slurm_script"
    fi
    printf '#!/bin/bash\n%s\n' "$TRIMAST_SLURM_RUNTIME" >"$_state/bin/srun" || exit
    chmod +x "$_state/bin/srun"
    for _name in salloc sbatch sbcast scancel scontrol; do
        ln -s srun "$_state/bin/$_name"
    done
    for _profile in /etc/profile.d/{modules,lmod,z00_lmod}.sh; do
        if [[ -r $_profile && -z $(type -t module) ]]; then source "$_profile"; fi
    done
    # The real commands are shell functions, which take precedence over these links.
    for _name in module ml; do
        type -P $_name >/dev/null || ln -s srun "$_state/bin/$_name"
    done
    export PATH=$_state/bin:$PATH
    [[ $TRIMAST_NODE_HOSTS ]] || { _install_mpi_guards "$_state" && _export_mpi_guards "$_state"; } || exit
    # A login shell resets PATH before it reads BASH_ENV, and a script may reset it later.
    {
        [[ ! -r $BASH_ENV ]] || printf 'source %q\n' "$BASH_ENV"
        if [[ $TRIMAST_PYTHON ]]; then
            printf '[[ $PATH == *%q* ]] || PATH=%q:$PATH\n' "${TRIMAST_PYTHON%/*}" "$MESOS_SANDBOX/.trimast-bin:${TRIMAST_PYTHON%/*}"
        fi
        echo '[[ $PATH == *"$TRIMAST_SLURM_STATE/bin"* ]] || PATH=$TRIMAST_SLURM_STATE/bin:$PATH'
        echo 'command_not_found_handle() {'
        echo '    [[ ! -x $TRIMAST_SLURM_STATE/bin/$1 ]] || exec "$TRIMAST_SLURM_STATE/bin/$@"'
        echo '    echo "$0: line ${BASH_LINENO:-1}: $1: command not found" >&2'
        echo '    return 127'
        echo '}'
    } >"$_state/bash_env"
    export BASH_ENV=$_state/bash_env
}

_install_on() {
    "$TRIMAST_RSH" "$1" exec /bin/bash -c \''eval "$TRIMAST_SLURM_RUNTIME"'\' srun --trimast-call _install_commands
}

# Prints the file $1 without its first $2 bytes, as it grows, until the process $3 has exited.
_follow() {
    trap '' "${_stop_signals[@]}"
    exec tail -c "+$(($2 + 1))" -f -s 0.2 --pid="$3" -- "$1" 2>/dev/null
}

# Copies what the script appends to the file $1, which had $2 bytes, to stdout. That is for `trimast logs`.
_mirror() {
    [[ -f $1 && ! $1 -ef /dev/stdout && ! $1 -ef /dev/stderr ]] || return
    _follow "$1" "$2" "$_script"
}

# Sends the signal $2 to the processes $3 after $1 seconds, unless the script exits first.
# The delay follows the time limit, which the agent writes into the sandbox. A longer limit repeats the signal.
_signal_later() {
    local _delay=$1 _limit _sent_delay=
    SECONDS=0
    while true; do
        timeout --foreground 1 tail -f -s 0.2 --pid="$_script" /dev/null
        (($? == 124)) || return
        if read -r _limit <"$MESOS_SANDBOX/.trimast-time-limit"; then _delay=$((_limit - TRIMAST_SLURM_SIGNAL_LEAD)); fi
        ((SECONDS >= _delay)) || continue
        if [[ -z $_sent_delay ]] || ((_delay > _sent_delay)); then _broadcast_signal "$2" "$3"; fi
        _sent_delay=$_delay
    done
} 2>/dev/null

_run_job() {
    local _command=("$@") _input=$TRIMAST_SLURM_INPUT _output=$TRIMAST_SLURM_OUTPUT _error=$TRIMAST_SLURM_ERROR
    local _open_mode=$TRIMAST_SLURM_OPEN_MODE _stdout _stderr _stdout_bytes _stderr_bytes _script _code
    _state=$(mktemp -d "${TRIMAST_NODE_STATE:-$MESOS_SANDBOX}/.slurm.XXXXXX") || exit
    export TRIMAST_SLURM_STATE=$_state
    # During a stop, tasks may outlive the script, and still need their temporary files.
    trap '[[ -e $_state/stopping ]] || rm -rf "$_state"' EXIT
    _export_job_variables
    _run_on_others _install_on || exit
    _install_commands
    [[ -z $TRIMAST_SLURM_SCRIPT ]] || _command[TRIMAST_SLURM_SCRIPT_POSITION]=$_state/slurm_script
    unset TRIMAST_SLURM_IDS TRIMAST_SLURM_RUNTIME TRIMAST_SLURM_SCRIPT

    _create_output_files
    _stdout=$(_expand_path "$_output")
    _stderr=$(_expand_path "$_error")
    _stdout_bytes=$(stat -Lc %s -- "$_stdout" 2>/dev/null)
    _stderr_bytes=$(stat -Lc %s -- "$_stderr" 2>/dev/null)
    # The agent signals all shells and their programs, so this one only has to outlive the script.
    trap ': >"$_state/stopping"' "${_stop_signals[@]}"
    (_redirect_streams && _become script "${_command[@]}") <&0 &
    _script=$!
    _mirror "$_stdout" "$_stdout_bytes" &
    if [[ ! $_stderr -ef $_stdout ]]; then _mirror "$_stderr" "$_stderr_bytes" >&2 & fi
    if [[ $TRIMAST_SLURM_SIGNAL ]]; then _signal_later $TRIMAST_SLURM_SIGNAL & fi
    _wait_for $_script
    _code=$?
    rm -f "$_state/pids/script"
    wait
    if [[ -e $_state/refusal ]]; then
        cat "$_state/refusal" >&2
        exit 1
    fi
    [[ ! -e $_state/requeue ]] || exit "$TRIMAST_SLURM_REQUEUE"
    [[ $_code != "$TRIMAST_SLURM_REQUEUE" ]] || _code=1
    exit $_code
}

# Ends the attempt, and asks for another. As in Slurm, the script and its tasks get SIGTERM, and SIGKILL after a grace period.
_requeue() {
    local _script
    if ((_own_node)); then
        _run_on 0 scontrol _requeue "$@" </dev/null
        return
    fi
    [[ $TRIMAST_SLURM_REQUEUE ]] || _refuse "the job cannot be requeued, because it has --no-requeue"
    case $* in
    "$SLURM_JOB_ID" | "${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID") ;;
    *) _refuse "requeue $*: a job can requeue only itself; pass \$SLURM_JOB_ID" ;;
    esac
    # Each task may ask, and so may the handler of the SIGTERM.
    mkdir "$_state/requeue" 2>/dev/null || return 0
    : >"$_state/stopping"
    _script=$(cat "$_state/pids/script")
    (
        trap '' "${_stop_signals[@]}"
        sleep 0.2 # The caller learns of the success first.
        _broadcast_signal TERM ''
        timeout "${TRIMAST_SLURM_GRACE_S:-30}" tail -f -s 0.2 --pid="$_script" /dev/null || _broadcast_signal KILL ''
    ) </dev/null &>/dev/null &
}

# A job that a script has submitted may have inherited its PATH.
if [[ ${0##*/} != slurm-job && -z $_state ]]; then
    echo "trimast: ${0##*/}: is only available with the environment of a Slurm script" >&2
    exit 1
fi

case "${0##*/} $*" in
slurm-job*) _run_job "$@" ;;
"${0##*/} --trimast-call "*) "${@:2}" ;;
"srun --trimast-rank") _continue_step "$TRIMAST_SLURM_STEP" _run_mpi_task ;;
# Programs probe for Slurm in this way, and work without it. The mpirun of Open MPI 5 is one of them.
"${0##*/} --version" | "${0##*/} -V" | "${0##*/} --help") exit 1 ;;
srun*) _run_step "$@" ;;
"scontrol show hostname"*\[*) _refuse "$*: ranges are not supported; pass \$SLURM_JOB_NODELIST" ;;
"scontrol show hostname"*) tr , '\n' <<<"${3:-$SLURM_NODELIST}" ;;
"scontrol show"*)
    echo "trimast: scontrol $*: is not available; use trimast job show $TRIMAST_JOB" >&2
    exit 1
    ;;
"scontrol requeue "*) _requeue "${@:2}" ;;
sbcast*) _broadcast_file "$@" ;;
"module "*purge | "module reset" | "module list" | "module unload "* | "ml "*purge | "ml ") ;;
module* | ml*) _refuse "$*: this agent has no environment modules; install them, or use --image or --env PATH" ;;
*) _refuse "$*: is not available in a job; use trimast submit with --after, or trimast cancel" ;;
esac

#!/bin/bash
# Runs a job that was written for Slurm, and stands in for Slurm's commands within that job.
#
# batch.py puts this program into the job's environment, so agents need nothing but bash, coreutils and util-linux. It
# also defines `_harmless_options`. The name under which the program is called selects its function; see the end.
#
# The names of functions and private variables begin with an underscore. Otherwise they could replace those that the
# script has exported for its tasks.
set +eu -o pipefail
_state=$TRIMAST_SLURM_STATE
_stop_signals=(TERM INT HUP QUIT USR1 USR2)

# Fails the whole job. Few scripts check exit codes, so they would continue and succeed without their work.
_refuse() {
    echo "trimast: ${0##*/}: $1" | tee -a "$_state/refusal" >&2
    _send_signal KILL script
    exit 1
}

# Sends the signal $1 to the processes that `_become` has recorded under names that begin with $2.
_send_signal() {
    kill -s "$1" $(cat "$_state/pids/$2"*)
} 2>/dev/null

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
        n) _value=0 ;;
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
    # Tasks connect to the first node of the list.
    getent ahosts "$_node" &>/dev/null || _node=localhost
    export SLURM_JOB_NODELIST=$_node SLURM_NODELIST=$_node SLURM_JOB_NUM_NODES=1 SLURM_NNODES=1
    export SLURM_NODEID=0 SLURM_PROCID=0 SLURM_LOCALID=0 SLURM_GTIDS=0
    export SLURM_JOB_UID=$UID SLURM_JOB_USER=${USER:-$(id -un 2>/dev/null)}
    [[ $SLURM_SUBMIT_DIR != . ]] || SLURM_SUBMIT_DIR=$PWD
    export SLURM_SUBMIT_DIR=${SLURM_SUBMIT_DIR:-$MESOS_SANDBOX} SLURM_TMPDIR=$_state/tmp
    ((TRIMAST_ATTEMPT == 0)) || export SLURM_RESTART_COUNT=$TRIMAST_ATTEMPT
    [[ -z $SLURM_GPUS ]] || export SLURM_JOB_GPUS=$TRIMAST_GPUS
    # The mpiexec of MPICH and of Intel MPI would otherwise ask Slurm to start its processes.
    export HYDRA_LAUNCHER=fork I_MPI_HYDRA_BOOTSTRAP=fork
    # Open MPI would bind the ranks of all jobs on a machine to its first cores.
    export OMPI_MCA_hwloc_base_binding_policy=${OMPI_MCA_hwloc_base_binding_policy:-none}
    export PRTE_MCA_hwloc_default_binding_policy=${PRTE_MCA_hwloc_default_binding_policy:-none}
    # An exported TMPDIR may exist only on the submitter's machine. Slurm replaces it, too.
    if [[ $TMPDIR && ! -w $TMPDIR ]] && ! mkdir -m 700 -- "$TMPDIR"; then
        echo "trimast: TMPDIR is /tmp instead" >&2
        TMPDIR=/tmp
    fi
}

_install_commands() {
    local _name _profile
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
        if [[ -z $_sent_delay ]] || ((_delay > _sent_delay)); then _send_signal "$2" "$3"; fi
        _sent_delay=$_delay
    done
} 2>/dev/null

_run_job() {
    local _command=("$@") _input=$TRIMAST_SLURM_INPUT _output=$TRIMAST_SLURM_OUTPUT _error=$TRIMAST_SLURM_ERROR
    local _open_mode=$TRIMAST_SLURM_OPEN_MODE _stdout _stderr _stdout_bytes _stderr_bytes _script _code
    _state=$(mktemp -d "$MESOS_SANDBOX/.slurm.XXXXXX") || exit
    export TRIMAST_SLURM_STATE=$_state
    # During a stop, tasks may outlive the script, and still need their temporary files.
    trap '[[ -e $_state/stopping ]] || rm -rf "$_state"' EXIT
    mkdir "$_state"/{bin,pids,slots,tmp} || exit
    _export_job_variables
    _install_commands
    if [[ $TRIMAST_SLURM_SCRIPT ]]; then
        printf %s "$TRIMAST_SLURM_SCRIPT" >"$_state/slurm_script" || exit
        chmod +x "$_state/slurm_script"
        _command[TRIMAST_SLURM_SCRIPT_POSITION]=$_state/slurm_script
    fi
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
        _send_signal TERM ''
        timeout "${TRIMAST_SLURM_GRACE_S:-30}" tail -f -s 0.2 --pid="$_script" /dev/null || _send_signal KILL ''
    ) </dev/null &>/dev/null &
}

# srun

# Applies a list such as `ALL,RATE=2`.
_export_step_variables() {
    local _entries
    IFS=, read -ra _entries <<<"$1"
    [[ ${_entries^^} == ALL && $1 != *[\"\'$'\n']* ]] || _refuse "--export=$1 is not supported; use env"
    ((${#_entries[@]} == 1)) || export -- "${_entries[@]:1}" || _refuse "--export=$1 is not valid"
}

_parse_step_options() {
    local _short=+A:c:D:e:G:i:J:K::lm:N:n:Oo:p:Qq:suvw: _long=$_harmless_options _words _option _value
    _long+=,chdir:,cpus-per-task:,error:,export:,gpus:,gpus-per-node:,gpus-per-task:,gres:,input:,job-name:
    _long+=,kill-on-bad-exit::,label,mpi:,nodelist:,nodes:,ntasks:,ntasks-per-node:,open-mode:,output:,overlap,time:
    _long+=,cpu-bind:,cpu_bind:,exact,exclusive,mem:,mem-per-cpu:,mem-per-gpu:,unbuffered,wait:,jobid:
    _words=$(getopt -n option -o $_short -l "$_long" -- "$@" 2>&1) ||
        _refuse "${_words%%$'\n'*}; see docs/reference/slurm.md for the supported options"
    eval "set -- $_words"
    while [[ $1 != -- ]]; do
        _option=$1
        _value=
        shift
        if [[ ,$_long == *,"${_option#--}":* || $_short == *"${_option#-}":* ]]; then
            _value=$1
            shift
        fi
        case $_option in
        -n | --ntasks) _tasks=$_value ;;
        --ntasks-per-node) _tasks=${_tasks:-$_value} ;;
        -c | --cpus-per-task) _cpus_per_task=$_value ;;
        -G | --gpus | --gpus-per-node) _gpus=${_value##*:} ;;
        --gpus-per-task) _gpus_per_task=${_value##*:} ;;
        --gres) _gpus=${_value##gpu*:} ;;
        -N | --nodes) [[ ${_value%-*} == 1 ]] || _refuse "$_option $_value: the job has one node" ;;
        -w | --nodelist) [[ $_value == "$SLURM_NODELIST" ]] || _refuse "$_value is not the node of the job" ;;
        -D | --chdir) cd -- "$_value" || _refuse "cannot change to the directory $_value" ;;
        -J | --job-name) export SLURM_JOB_NAME=$_value ;;
        -i | --input) _input=$_value ;;
        -o | --output) _output=$_value ;;
        -e | --error) _error=$_value ;;
        --open-mode) _open_mode=$_value ;;
        -l | --label) _has_labels=1 ;;
        -K | --kill-on-bad-exit) _kills_on_failure=${_value:-1} ;;
        -O | --overcommit | -s | --oversubscribe | --overlap) _overlaps=1 ;;
        --mpi) _mpi=$_value ;;
        --jobid) [[ $_value == "$SLURM_JOB_ID" ]] || _refuse "$_value is not the id of this job" ;;
        --export) _export_step_variables "$_value" ;;
        --time | --wait) _refuse "$_option is not supported; use timeout, or --kill-on-bad-exit" ;;
        esac
    done
    _command=("${@:2}")
}

# Fills in what the options have left open, and refuses a step that the job cannot run.
_size_step() {
    _tasks=${_tasks:-${SLURM_NTASKS:-1}}
    [[ $_gpus != none ]] || _gpus=0
    [[ $_gpus ]] || _gpus_per_task=${_gpus_per_task:-$SLURM_GPUS_PER_TASK}
    [[ $_tasks$_cpus_per_task$_gpus$_gpus_per_task =~ ^[1-9][0-9]*$ ]] ||
        _refuse "the numbers of tasks, CPUs and GPUs must be whole numbers"
    [[ $_command ]] || _refuse "the command is missing"
    [[ " ${_command[*]} " != *" : -"* ]] || _refuse "heterogeneous steps are not supported"
    [[ ${_mpi:-none} == none || $_tasks == 1 ]] || _refuse "cannot start MPI programs; use mpiexec -n $_tasks"
    [[ -z $TRIMAST_PEERS ]] || _refuse "cannot start tasks in the other instances of a gang; omit srun"
    if [[ -z $_cpus_per_task ]]; then
        _cpus_per_task=${SLURM_CPUS_PER_TASK:-1}
        ((_tasks * _cpus_per_task <= SLURM_CPUS_ON_NODE)) || _cpus_per_task=1
    fi
    [[ -z $_gpus_per_task ]] || _gpus=$((_tasks * _gpus_per_task))
    ((_overlaps || _tasks * _cpus_per_task <= SLURM_CPUS_ON_NODE)) ||
        _refuse "the step needs $((_tasks * _cpus_per_task)) CPUs, but the job has $SLURM_CPUS_ON_NODE"
    ((_gpus <= SLURM_GPUS_ON_NODE)) || _refuse "the step needs $_gpus GPUs, but the job has ${SLURM_GPUS_ON_NODE:-0}"
}

# Waits for $2 of the $3 slots of the kind $1, and puts their numbers into `_slots`. A slot names the step that has it.
_take_slots() {
    local _slot _holder
    _slots=()
    while true; do
        for ((_slot = 0; _slot < $3 && ${#_slots[@]} < $2; _slot++)); do
            if ((!_overlaps)); then
                read -r _holder <"$_state/slots/$1$_slot" &&
                    [[ -e $_state/step.$_holder ]] && kill -0 "$_holder" && continue
                echo $$ >"$_state/slots/$1$_slot" || exit
            fi
            _slots+=("$_slot")
        done
        ((${#_slots[@]} < $2)) || return 0
        sleep 0.1
    done
} 2>/dev/null

# Limits the visible GPUs to those at the given positions.
_select_gpus() {
    local _variable _devices _position _selected
    for _variable in CUDA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES; do
        IFS=, read -ra _devices <<<"${!_variable}"
        # The script has made a choice of its own.
        ((${#_devices[@]} == SLURM_GPUS_ON_NODE)) || continue
        _selected=
        for _position; do _selected+=,${_devices[_position]}; done
        export "$_variable=${_selected#,}"
        # HIP counts only the GPUs that ROCR has selected.
        if [[ $_variable == ROCR_* && -n $HIP_VISIBLE_DEVICES ]]; then
            _selected=$(seq -s, 0 $(($# - 1)))
            export HIP_VISIBLE_DEVICES=$_selected CUDA_VISIBLE_DEVICES=$_selected
        fi
    done
}

_add_labels() {
    trap '' "${_stop_signals[@]}"
    exec sed -u "s/^/$(printf "%${#_last_rank}d" "$SLURM_PROCID"): /"
}

_run_task() {
    local _name=task.$$.$1 _code
    trap : "${_stop_signals[@]}"
    export SLURM_PROCID=$1 SLURM_LOCALID=$1
    if [[ $_gpus_per_task ]]; then
        _select_gpus "${_slots[@]:$1*_gpus_per_task:_gpus_per_task}"
    elif [[ $_gpus ]]; then
        _select_gpus "${_slots[@]}"
    fi
    _redirect_streams
    if [[ $_collector ]]; then exec < <(_follow "$_state/stdin.$$" 0 "$_collector"); fi
    if ((_has_labels)); then
        {
            trap : "${_stop_signals[@]}"
            _become "$_name" "${_command[@]}" 2>&1 >&3 3>&- | _add_labels >&2
        } 3>&1 | _add_labels
    else
        (_become "$_name" "${_command[@]}")
    fi
    _code=$?
    rm -f "$_state/pids/$_name"
    if ((_code && _kills_on_failure)); then _send_signal KILL task.$$.; fi
    return $_code
}

# Passes a signal on to the tasks, unless they have got it too: a second one could interrupt their checkpoint.
# The process `_witness` shows that, by dying of it.
_forward_signal() {
    sleep 0.2
    if kill -0 "$_witness" 2>/dev/null; then _send_signal "$1" task.$$.; fi
}

_run_step() {
    local _command _tasks _cpus_per_task=$SRUN_CPUS_PER_TASK _gpus _gpus_per_task _mpi=$SLURM_MPI_TYPE _collector
    local _has_labels=${SLURM_LABELIO:+1} _kills_on_failure=$SLURM_KILL_BAD_EXIT
    local _input _output _error _open_mode=$TRIMAST_SLURM_OPEN_MODE _slots _id=0 _rank _last_rank _signal
    local _children=() _child _code _worst_code=0 _witness
    # A step within a step would wait for its parent forever.
    local _overlaps=${SLURM_STEP_ID:+1}
    [[ -z $SLURM_OVERLAP$SLURM_OVERCOMMIT ]] || _overlaps=1
    _parse_step_options "$@"
    _size_step
    trap 'rm -f "$_state/step.$$" "$_state/stdin.$$"' EXIT
    : >"$_state/step.$$"
    # Only one step collects slots at a time, or two could each hold a part of what they need.
    {
        ((_overlaps)) || flock 9 || _refuse "needs the program flock"
        _take_slots cpu $((_overlaps ? 0 : _tasks * _cpus_per_task)) "$SLURM_CPUS_ON_NODE"
        _take_slots gpu "${_gpus:-0}" "${SLURM_GPUS_ON_NODE:-0}"
    } 9>>"$_state/queue"
    {
        flock 9
        _id=$(wc -l <"$_state/steps")
        echo >&9
    } 9>>"$_state/steps"

    _last_rank=$((_tasks - 1))
    export SLURM_STEP_ID=$_id SLURM_STEPID=$_id SLURM_STEP_NODELIST=$SLURM_NODELIST SLURM_STEP_NUM_NODES=1
    export SLURM_NTASKS=$_tasks SLURM_NPROCS=$_tasks SLURM_NTASKS_PER_NODE=$_tasks SLURM_TASKS_PER_NODE=$_tasks
    export SLURM_STEP_NUM_TASKS=$_tasks SLURM_STEP_TASKS_PER_NODE=$_tasks SLURM_CPUS_PER_TASK=$_cpus_per_task
    export SLURM_GTIDS=$(seq -s , 0 $_last_rank) SLURM_LAUNCH_NODE_IPADDR=127.0.0.1
    if ((_tasks > 1)) && [[ -z $_mpi ]]; then
        # Without a process manager, each task of an MPI program would be rank 0 of 1, and the job would succeed.
        # With these values, MPICH and Open MPI report an error instead.
        export PMI_PORT='(use mpiexec instead of srun):1' OMPI_MCA_pml=use-mpiexec-instead-of-srun
    fi
    [[ $_input != all ]] || _input=
    [[ $_input != none ]] || _input=/dev/null
    [[ $_output != none ]] || _output=/dev/null
    [[ $_error != none ]] || _error=/dev/null
    # As in Slurm, a program in the current directory needs no ./
    if [[ -z $(type -P -- "$_command") && -x $_command ]]; then _command[0]=./$_command; fi

    for _rank in $(seq 0 $_last_rank); do SLURM_PROCID=$_rank _create_output_files; done
    if ((_tasks > 1)) && [[ -z $_input && ! -c /dev/stdin ]]; then
        # Each task gets all of the input, which may never end. With pipes, a task that reads none would block the rest.
        : >"$_state/stdin.$$"
        (trap '' "${_stop_signals[@]}" && exec cat >>"$_state/stdin.$$") <&0 &
        _collector=$!
    fi
    (ulimit -c 0 && trap - "${_stop_signals[@]}" && exec tail -f --pid=$$ /dev/null) &>/dev/null &
    _witness=$!
    disown
    for _signal in "${_stop_signals[@]}"; do trap "_forward_signal $_signal" "$_signal"; done
    for _rank in $(seq 0 $_last_rank); do
        (_run_task "$_rank") <&0 &
        _children+=($!)
    done
    for _child in "${_children[@]}"; do
        _wait_for "$_child"
        _code=$?
        ((_code <= _worst_code)) || _worst_code=$_code
    done
    if [[ $_collector ]]; then
        { kill -KILL "$_collector"; wait "$_collector"; } 2>/dev/null
        (($? != 1)) || _refuse "cannot store the input of the step"
    fi
    kill -KILL "$_witness" 2>/dev/null
    exit $_worst_code
}

# A job that a script has submitted may have inherited its PATH.
if [[ ${0##*/} != slurm-job && -z $_state ]]; then
    echo "trimast: ${0##*/}: is only available with the environment of a Slurm script" >&2
    exit 1
fi

case "${0##*/} $*" in
slurm-job*) _run_job "$@" ;;
# Programs probe for Slurm in this way, and work without it. The mpirun of Open MPI 5 is one of them.
"${0##*/} --version" | "${0##*/} -V" | "${0##*/} --help") exit 1 ;;
srun*) _run_step "$@" ;;
"scontrol show hostname"*\[*) _refuse "$*: ranges are not supported; the job has one node" ;;
"scontrol show hostname"*) tr , '\n' <<<"${3:-$SLURM_NODELIST}" ;;
"scontrol show"*)
    echo "trimast: scontrol $*: is not available; use trimast job show $TRIMAST_JOB" >&2
    exit 1
    ;;
"scontrol requeue "*) _requeue "${@:2}" ;;
sbcast*) cp "$@" || _refuse "cannot copy the file" ;;
"module "*purge | "module reset" | "module list" | "module unload "* | "ml "*purge | "ml ") ;;
module* | ml*) _refuse "$*: this agent has no environment modules; install them, or use --image or --env PATH" ;;
*) _refuse "$*: is not available in a job; use trimast submit with --after, or trimast cancel" ;;
esac

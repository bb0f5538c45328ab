#!/bin/bash
# The functions of srun and sbcast. batch.py joins this file with mpi.sh and runtime.sh, which has the helpers and the entry point.

# srun

# Applies a list such as `ALL,RATE=2`.
_export_step_variables() {
    local _entries
    IFS=, read -ra _entries <<<"$1"
    [[ ${_entries^^} == ALL && $1 != *[\"\'$'\n']* ]] || _refuse "--export=$1 is not supported; use env"
    ((${#_entries[@]} == 1)) || export -- "${_entries[@]:1}" || _refuse "--export=$1 is not valid"
}

# Sets `_limit_s` from MINUTES[:SECONDS], HOURS:MINUTES:SECONDS or DAYS-HOURS[:MINUTES[:SECONDS]].
_parse_step_time() {
    local _parts _days=0
    [[ $1 =~ ^([0-9]+-)?[0-9]+(:[0-9]+){0,2}$ ]] || _refuse "--time=$1 is not a time such as 30 or 2:00:00"
    IFS=: read -ra _parts <<<"${1#*-}"
    if [[ $1 == *-* ]]; then _days=${1%-*}; elif ((${#_parts[@]} < 3)); then _parts=(0 "${_parts[@]}"); fi
    _limit_s=$(((10#$_days * 24 + 10#$_parts) * 3600 + 10#${_parts[1]:-0} * 60 + 10#${_parts[2]:-0}))
}

_parse_step_options() {
    local _short=+$_short_options _long=$_long_options _words _option _value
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
        --ntasks-per-node | --tasks-per-node) _tasks_per_node=$_value ;;
        -c | --cpus-per-task) _cpus_per_task=$_value ;;
        -G | --gpus) _total_gpus=${_value##*:} ;;
        --gpus-per-node) _gpus=${_value##*:} ;;
        --gpus-per-task) _gpus_per_task=${_value##*:} ;;
        --gres) _gpus=${_value##gpu*:} ;;
        -N | --nodes) _node_range=$_value ;;
        -w | --nodelist) _included=$_value ;;
        -x | --exclude) _excluded=$_value ;;
        -r | --relative) _relative=$_value ;;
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
        --gpu-bind) _gpu_binding=$_value ;;
        --ntasks-per-gpu) _tasks_per_gpu=$_value ;;
        -t | --time) _parse_step_time "$_value" ;;
        -W | --wait) _wait_s=${_value#0} ;;
        esac
    done
    _command=("${@:2}")
}

# Prints a list of nodes with their addresses in the place of what `hostname` calls them.
_resolve_hosts() {
    local _host _file _resolved=()
    for _host in ${1//,/ }; do
        _file=$TRIMAST_NODE_STATE/names/${_host%%.*}
        if [[ $TRIMAST_NODE_STATE && -f $_file ]]; then _host=${_hosts[$(<"$_file")]}; fi
        _resolved+=("$_host")
    done
    _join "${_resolved[@]}"
}

# Puts the numbers of the nodes that the step may use into `_candidates`.
_list_candidates() {
    local _host _node
    _included=$(_resolve_hosts "$_included")
    _excluded=$(_resolve_hosts "$_excluded")
    for _host in ${_included//,/ }; do
        [[ " ${_hosts[*]} " == *" $_host "* ]] || _refuse "$_host is not a node of the job"
    done
    for _node in "${!_hosts[@]}"; do
        [[ -z $_included || ,$_included, == *,"${_hosts[_node]}",* ]] || continue
        [[ ,$_excluded, != *,"${_hosts[_node]}",* ]] || continue
        ((_node < _relative)) || _candidates+=("$_node")
    done
}

# Fills in what the options have left open, and refuses a step that the job cannot run.
_size_step() {
    local _number _busiest _available _least=${_node_range%-*}
    [[ $_gpus != none ]] || _gpus=0
    [[ $_gpus$_total_gpus ]] || _gpus_per_task=${_gpus_per_task:-$SLURM_GPUS_PER_TASK}
    for _number in "$_tasks" "$_tasks_per_node" "$_least" "${_node_range#*-}"; do
        [[ $_number =~ ^([1-9][0-9]*)?$ ]] || _refuse "the numbers of nodes and tasks must be whole numbers, and at least 1"
    done
    [[ $_cpus_per_task$_gpus$_total_gpus$_gpus_per_task$_relative =~ ^[0-9]*$ ]] ||
        _refuse "the numbers of tasks, CPUs and GPUs must be whole numbers"
    [[ $_wait_s$_tasks_per_gpu =~ ^[0-9]*$ ]] || _refuse "--wait and --ntasks-per-gpu need whole numbers"
    [[ -z $_tasks_per_gpu || $_tasks$_tasks_per_node ]] || _tasks_per_node=$((_tasks_per_gpu * ${_gpus:-SLURM_GPUS_ON_NODE}))
    _gpu_binding=${_gpu_binding:-${_tasks_per_gpu:+single:$_tasks_per_gpu}}
    _gpu_binding=${_gpu_binding#verbose} _gpu_binding=${_gpu_binding#,}
    [[ $_gpu_binding =~ ^(none|closest|(single|per_task):[1-9][0-9]*|map_gpu:[0-9]+(,[0-9]+)*)?$ ]] ||
        _refuse "--gpu-bind=$_gpu_binding is not supported; use --gpus-per-task"
    [[ $_command ]] || _refuse "the command is missing"
    [[ " ${_command[*]} " != *" : -"* ]] || _refuse "heterogeneous steps are not supported"
    [[ -z $TRIMAST_PEERS || $TRIMAST_NODE_HOSTS ]] ||
        _refuse "cannot start tasks in the other instances of a gang; use --nodes instead of --count and --gang"
    _list_candidates
    _available=${#_candidates[@]}
    ((${_least:-1} <= _available)) || _refuse "the step needs ${_least:-1} of the job's nodes, but can use $_available"
    _node_count=${_node_range#*-}
    ((_node_count && _node_count < _available)) || _node_count=$_available
    if [[ $_tasks && $_tasks_per_node && -z $_node_range ]]; then
        _number=$(((_tasks + _tasks_per_node - 1) / _tasks_per_node))
        ((_node_count <= _number)) || _node_count=$_number
    elif [[ -z $_tasks && $_tasks_per_node ]]; then
        _tasks=$((_tasks_per_node * _node_count))
    elif [[ -z $_tasks ]]; then
        _tasks=$(((${SLURM_NTASKS:-${#_hosts[@]}} * _node_count + ${#_hosts[@]} - 1) / ${#_hosts[@]}))
    fi
    ((_node_count <= _tasks)) || _node_count=$_tasks
    _busiest=$(((_tasks + _node_count - 1) / _node_count))
    if [[ -z $_cpus_per_task ]]; then
        _cpus_per_task=${SLURM_CPUS_PER_TASK:-1}
        ((_busiest * _cpus_per_task <= SLURM_CPUS_ON_NODE)) || _cpus_per_task=1
    fi
    _cpus=$((_overlaps ? 0 : _busiest * _cpus_per_task))
    [[ -z $_total_gpus ]] || _gpus=$(((_total_gpus + _node_count - 1) / _node_count))
    [[ -z $_gpus_per_task ]] || _gpus=$((_busiest * _gpus_per_task))
    ((_cpus <= SLURM_CPUS_ON_NODE)) || _refuse "the step needs $_cpus CPUs, but the job has $SLURM_CPUS_ON_NODE per node; request more, or --exclusive"
    ((_gpus <= SLURM_GPUS_ON_NODE)) || _refuse "the step needs $_gpus GPUs, but the job has ${SLURM_GPUS_ON_NODE:-0} per node"
}

# Puts $2 free ones of the $3 slots of the kind $1 into `_slots`, or fails. A slot names the step that has it.
_find_slots() {
    local _slot _holder
    _slots=()
    for ((_slot = 0; _slot < $3 && ${#_slots[@]} < $2; _slot++)); do
        if ((!_overlaps)) && read -r _holder <"$_state/slots/$1.$_slot"; then
            [[ -e $_state/step.$_holder ]] && kill -0 "$_holder" && continue
        fi
        _slots+=("$_slot")
    done
    ((${#_slots[@]} == $2))
} 2>/dev/null

# Waits until enough nodes have free CPUs and GPUs, takes those, and fills `_nodes` and `_gpu_slots`.
_take_nodes() {
    local _node _slots _slot _taken _cpu_slots
    while true; do
        _nodes=() _gpu_slots=() _taken=()
        for _node in "${_candidates[@]}"; do
            _find_slots "cpu.$_node" "$_cpus" "$SLURM_CPUS_ON_NODE" || continue
            _cpu_slots=("${_slots[@]}")
            _find_slots "gpu.$_node" "${_gpus:-0}" "${SLURM_GPUS_ON_NODE:-0}" || continue
            _nodes+=("$_node")
            _gpu_slots+=("${_slots[*]}")
            _taken+=("${_cpu_slots[@]/#/cpu.$_node.}" "${_slots[@]/#/gpu.$_node.}")
            ((${#_nodes[@]} < _node_count)) || break 2
        done
        sleep 0.1
    done
    ((!_overlaps)) || return 0
    for _slot in "${_taken[@]}"; do echo $$ >"$_state/slots/$_slot" || exit; done
}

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

# Limits the visible GPUs of a task as --gpu-bind says, or else to those that the task or its step has asked for.
_bind_gpus() {
    local _number=${_gpu_binding#*:} _all=("${_slots[@]}") _tasks_here=$((_last_local_rank - _first_rank + 1)) _map
    [[ $_gpus ]] || _all=($(seq 0 $((SLURM_GPUS_ON_NODE - 1))))
    [[ $_all ]] || _gpu_binding=
    case $_gpu_binding in
    none) _select_gpus "${_all[@]}" ;;
    single:*) _select_gpus "${_all[SLURM_LOCALID / _number % ${#_all[@]}]}" ;;
    per_task:*) _select_gpus "${_all[@]:SLURM_LOCALID*_number%${#_all[@]}:_number}" ;;
    map_gpu:*)
        IFS=, read -ra _map <<<"$_number"
        _select_gpus "${_map[SLURM_LOCALID % ${#_map[@]}]}"
        ;;
    closest)
        _number=$((${#_all[@]} > _tasks_here ? ${#_all[@]} / _tasks_here : 1))
        _select_gpus "${_all[@]:SLURM_LOCALID*${#_all[@]}/_tasks_here:_number}"
        ;;
    *)
        if [[ $_gpus_per_task ]]; then
            _select_gpus "${_slots[@]:SLURM_LOCALID*_gpus_per_task:_gpus_per_task}"
        elif [[ $_gpus ]]; then
            _select_gpus "${_slots[@]}"
        fi
        ;;
    esac
}

_add_labels() {
    trap '' "${_stop_signals[@]}"
    exec sed -u "s/^/$(printf "%${#_last_rank}d" "$SLURM_PROCID"): /"
}

# Calls the function $1 with each further argument at the same time, and returns the highest exit code.
_fan_out() {
    local _copy=$_state/stdin.$BASHPID _collector _argument _children=() _code
    if (($# > 2)) && [[ -z $_input && ! -c /dev/stdin ]]; then
        # Each call gets all of the input, which may never end. With pipes, one that reads none would block the rest.
        : >"$_copy"
        (trap '' "${_stop_signals[@]}" && exec cat >>"$_copy") <&0 &
        _collector=$!
    fi
    for _argument in "${@:2}"; do
        (
            trap : "${_stop_signals[@]}"
            if [[ $_collector ]]; then exec < <(_follow "$_copy" 0 "$_collector"); fi
            "$1" "$_argument"
        ) <&0 &
        _children+=($!)
    done
    _wait_for_all "${_children[@]}"
    _code=$?
    if [[ $_collector ]]; then
        { kill -KILL "$_collector"; wait "$_collector"; } 2>/dev/null
        (($? != 1)) || _refuse "cannot store the input of the step"
        rm -f "$_copy"
    fi
    return $_code
}

# Sets `_first_rank` and `_last_local_rank` for the node at the position $1 in the step.
_enter_node() {
    local _position
    _first_rank=0
    for ((_position = 0; _position < $1; _position++)); do _first_rank=$((_first_rank + _counts[_position])); done
    _last_local_rank=$((_first_rank + _counts[$1] - 1))
    read -ra _slots <<<"${_gpu_slots[$1]}"
    export SLURM_NODEID=$1 SLURM_GTIDS=$(seq -s , $_first_rank $_last_local_rank)
    [[ $TRIMAST_NODE_HOSTS ]] || return 0
    export SLURMD_NODENAME=${_hosts[_own_node]}
    [[ -z $SLURM_GPUS ]] || export SLURM_JOB_GPUS=$TRIMAST_GPUS
    [[ $_rendezvous ]] || return 0
    export PET_NNODES=${#_nodes[@]} PET_NODE_RANK=$1 PET_MASTER_ADDR=${_hosts[_nodes[0]]} PET_MASTER_PORT=$MASTER_PORT
    # The rendezvous c10d would go by the name of the machine, which may stand for loopback.
    [[ $_rendezvous == "$SLURMD_NODENAME" ]] && _position=1 || _position=0
    export PET_LOCAL_ADDR=${PET_LOCAL_ADDR:-$SLURMD_NODENAME} PET_RDZV_CONF=is_host=$_position${PET_RDZV_CONF:+,$PET_RDZV_CONF}
}

# Sets `_rendezvous` to the node at which the instances of torchrun meet, unless each of them is to run alone.
_find_rendezvous() {
    local _word _text=${_command[*]} _endpoint
    for _word in "${_command[@]}"; do
        [[ $_word != *.sh || ! -f $_word ]] || _text+=" $(grep -v '^\s*#' -- "$_word")"
    done
    [[ ! $_text =~ --rdzv[-_]endpoint[=\ ]+([^:\ ]+) ]] || _endpoint=$(_resolve_hosts "${BASH_REMATCH[1]}")
    [[ ! $_text =~ --standalone|--nnodes[=\ ]+1([^:0-9]|$) && $_endpoint != localhost ]] || return 0
    _rendezvous=${_hosts[_nodes[0]]}
    [[ " ${_hosts[*]} " != *" $_endpoint "* ]] || _rendezvous=$_endpoint
}

_note_exit() {
    : >"$_state/exited.$1"
}

# Ends the tasks of a step at its --time, or --wait seconds after the exit of the first one.
_limit_step() {
    local _exit_s _reason
    SECONDS=0
    until [[ $_reason ]]; do
        sleep 0.5 &>/dev/null
        [[ -e $_state/step.$$ ]] || return
        [[ $_exit_s || ! -e $_state/exited.$_step ]] || _exit_s=$SECONDS
        if ((_limit_s && SECONDS > _limit_s)); then _reason="its time limit is over"; fi
        if [[ $_exit_s ]] && ((SECONDS > _exit_s + _wait_s)); then _reason="a task has exited $_wait_s s ago"; fi
    done
    echo "trimast: srun: stopping the step, because $_reason" >&2
    _broadcast_signal TERM "task.$_step."
    sleep "${TRIMAST_SLURM_GRACE_S:-30}" &>/dev/null
    _broadcast_signal KILL "task.$_step."
}

_run_task() {
    local _name=task.$_step.$1 _code
    export SLURM_PROCID=$1 SLURM_LOCALID=$(($1 - _first_rank))
    _bind_gpus
    _redirect_streams
    # As in Slurm, a program in the current directory needs no ./
    if [[ -z $(type -P -- "$_command") && -x $_command ]]; then _command[0]=./$_command; fi
    if ((_own_node)) && [[ -z $(type -P -- "$_command") && ! -e $_command ]]; then
        echo "trimast: srun: node $_own_node has no $_command; copy a file that the script has made with sbcast" >&2
    fi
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
    if ((_code)) && [[ $TRIMAST_NODE_HOSTS && ! -e $TRIMAST_NODE_STATE/stopping ]]; then
        echo "trimast: srun: task $1 on node $_own_node ($HOSTNAME) has exited with code $_code" >&2
    fi
    if [[ $_wait_s ]] && mkdir "$_state/reported.$_step" 2>/dev/null; then
        if ((${_step%-*} == _own_node)); then _note_exit "$_step"; else _run_on "${_step%-*}" srun _note_exit "$_step" </dev/null; fi
    fi
    if ((_code && _kills_on_failure)); then _broadcast_signal KILL "task.$_step."; fi
    return $_code
}

# See agent/runtime/node_files.py.
_exchange_files() {
    [[ -z $TRIMAST_NODE_HOSTS ]] || "$TRIMAST_NODE_STATE/trimast-exchange" "$@"
}

# Calls the function $1 on each node of the step, after `_enter_node`.
_on_step_nodes() {
    local _function=$1 _code
    _exchange_files send "${_nodes[@]}" || return
    _fan_out _on_step_node "${!_nodes[@]}"
    _code=$?
    _exchange_files fetch "${_nodes[@]}" && return $_code
}

_on_step_node() {
    if ((_nodes[$1] == _own_node)); then
        _enter_node "$1"
        "$_function"
    else
        _run_on "${_nodes[$1]}" srun _continue_step "$(_describe_step _function)" _on_step_node "$1"
    fi
}

_run_tasks() {
    _fan_out _run_task ${SLURM_GTIDS//,/ }
}

# Runs the task for which an mpiexec has started this process.
_run_mpi_task() {
    local _position _code _rank=${OMPI_COMM_WORLD_RANK:-$PMI_RANK}
    for _position in "${!_nodes[@]}"; do
        ((_nodes[_position] != _own_node)) || break
    done
    _enter_node "$_position"
    [[ $_rank ]] && ((_nodes[_position] == _own_node && _first_rank <= _rank && _rank <= _last_local_rank)) ||
        _refuse "mpiexec has started the rank '$_rank' on the wrong node; call mpiexec yourself"
    _run_task "$_rank"
    _code=$?
    # MPICH would wait forever for a rank that has failed before its MPI_Init.
    if ((_code)) && [[ $PMI_FD ]]; then
        (exec {PMI_FD}>&- && sleep 3 && _broadcast_signal KILL "task.$_step.") </dev/null &>/dev/null &
    fi
    return $_code
}

# Prints the commands with which another process gets what `_run_step` has decided.
_describe_step() {
    declare -p _step _command _nodes _counts _gpu_slots _gpus _gpus_per_task _last_rank _has_labels _kills_on_failure \
        _input _output _error _open_mode _gpu_binding _wait_s _rendezvous "$@"
}

_continue_step() {
    eval "$1"
    trap : "${_stop_signals[@]}"
    "${@:2}"
}

# Without a process manager, each task of an MPI program would be rank 0 of 1, and the job would succeed.
# With these values, MPICH and Open MPI report an error instead.
_forbid_mpi() {
    export PMI_PORT='(use srun --mpi=pmix, with the mpiexec of this MPI in PATH):1'
    export OMPI_MCA_pml=use-srun-mpi-pmix-with-the-mpiexec-of-this-mpi-in-path
}

# Sets `_mpiexec` and `_mpi_kind` if the step runs an MPI program, and the launcher of its MPI is installed.
_find_mpiexec() {
    local _word _path _wanted _candidate _libraries _candidates=() _is_mpi=$_mpi
    [[ $_mpi != none ]] && ((_tasks > 1)) || return
    for _word in "${_command[@]}"; do
        [[ $_word != mpi4py* ]] || _is_mpi=1
        [[ ! ${_word##*/} =~ ^mpi(exec|run) ]] || return
        _path=$(type -P -- "$_word") || _path=$_word
        if [[ $_path == *.py && -f $_path ]]; then
            ! grep -qE '^\s*(from|import) mpi4py' -- "$_path" || _is_mpi=1
        elif [[ -f $_path && -x $_path ]]; then
            _libraries=$(ldd -- "$(realpath -- "$_path")")
            [[ $_libraries =~ (libmpich\.so|libmpi\.so)\.([0-9]+)\ =\>\ ([^ ]*) ]] || continue
            _is_mpi=1 _wanted=HYDRA
            ((BASH_REMATCH[2] == 12)) || _wanted=Open
            _candidates=("${BASH_REMATCH[3]%/*}/../bin/mpiexec")
            break
        fi
    done
    [[ $_is_mpi ]] || return
    for _candidate in "${_candidates[@]}" mpiexec mpiexec.hydra mpiexec.openmpi; do
        [[ $("$_candidate" --version) =~ HYDRA|Intel|Open ]] || continue
        _mpi_kind=${BASH_REMATCH/Intel/HYDRA}
        [[ ${_wanted:-$_mpi_kind} == "$_mpi_kind" ]] || continue
        _mpiexec=$_candidate
        # Only this script of Intel MPI sets the path of its libraries.
        [[ $BASH_REMATCH != Intel ]] || _mpiexec=${_candidate%mpiexec*}mpirun
        return 0
    done
    return 1
} 2>/dev/null

# Lets the launcher of an MPI start the tasks, since it provides the PMI or PMIx that its library expects.
_run_mpi_tasks() {
    local _position _host _slots=() _options=()
    for _position in "${!_nodes[@]}"; do
        _host=localhost
        [[ -z $TRIMAST_NODE_HOSTS ]] || _host=${_hosts[_nodes[_position]]}
        _slots+=("$_host:${_counts[_position]}")
    done
    if [[ $_mpi_kind == HYDRA ]]; then
        unset HYDRA_HOST_FILE I_MPI_HYDRA_HOST_FILE
        _options=(-hosts "$(_join "${_slots[@]}")")
    else
        export OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 OMPI_MCA_ras=^slurm PRTE_MCA_ras=^slurm
        export OMPI_MCA_plm=^slurm PRTE_MCA_plm=^slurm
        unset OMPI_MCA_orte_default_hostfile PRTE_MCA_prte_default_hostfile
        _options=(--host "$(_join "${_slots[@]}")" --map-by slot)
    fi
    # An mpiexec would split or reinterpret arguments such as `:`.
    export TRIMAST_SLURM_STEP=$(_describe_step)
    "$_mpiexec" "${_options[@]}" -n "$_tasks" "$_state/bin/srun" --trimast-rank
}

_join() {
    local IFS=,
    echo "$*"
}

# Passes a signal on to the tasks, unless they have got it too: a second one could interrupt their checkpoint.
# The process `_witness` shows that, by dying of it.
_forward_signal() {
    sleep 0.2
    if kill -0 "$_witness" 2>/dev/null; then _send_signal "$1" "task.$_step."; fi
    [[ -e $TRIMAST_NODE_STATE/stopping ]] || _run_on_others _run_on srun _send_signal "$1" "task.$_step."
}

_export_step_size() {
    local _position _names=()
    for _position in "${!_nodes[@]}"; do
        _counts+=($((_tasks / _node_count + (_position < _tasks % _node_count))))
        _names+=("${_hosts[_nodes[_position]]}")
    done
    _last_rank=$((_tasks - 1))
    export SLURM_STEP_ID=$1 SLURM_STEPID=$1 SLURM_STEP_NODELIST=$(_join "${_names[@]}") SLURM_STEP_NUM_NODES=$_node_count
    export SLURM_NTASKS=$_tasks SLURM_NPROCS=$_tasks SLURM_STEP_NUM_TASKS=$_tasks SLURM_NTASKS_PER_NODE=$_counts
    export SLURM_TASKS_PER_NODE=$(_join "${_counts[@]}") SLURM_NNODES=$_node_count SLURM_CPUS_PER_TASK=$_cpus_per_task
    ((_node_count == 1 || _tasks % _node_count)) || SLURM_TASKS_PER_NODE="$_counts(x$_node_count)"
    export SLURM_STEP_TASKS_PER_NODE=$SLURM_TASKS_PER_NODE SLURM_LAUNCH_NODE_IPADDR=127.0.0.1
    [[ -z $TRIMAST_NODE_HOSTS ]] || SLURM_LAUNCH_NODE_IPADDR=${_hosts[_own_node]}
}

_create_task_files() {
    local _rank
    for _rank in ${SLURM_GTIDS//,/ }; do SLURM_PROCID=$_rank _create_output_files; done
}

# Empties the output files of a step. As in Slurm, a file that all tasks share is written on the node of srun.
_prepare_step_streams() {
    local _per_task='%[0-9]*[tnN]' _pattern
    [[ $_input != all ]] || _input=
    [[ $_input != none ]] || _input=/dev/null
    [[ $_output != none ]] || _output=/dev/null
    [[ $_error != none ]] || _error=/dev/null
    if [[ $_output$_error$_input =~ $_per_task ]]; then
        for _pattern in "$_output" "$_error"; do
            ((_node_count == 1)) || [[ ${_pattern:-/dev/null} == /dev/null || $_pattern =~ $_per_task ]] ||
                _refuse "each node would get a part of $_pattern; put %t into its name too, or redirect that stream of srun"
        done
        _on_step_nodes _create_task_files </dev/null || exit
    elif ((_node_count > 1 || _nodes != _own_node)); then
        _create_output_files
        _redirect_streams
        _input= _output= _error=
    else
        _create_output_files
    fi
}

_run_step() {
    local _command _tasks _tasks_per_node _cpus _cpus_per_task=$SRUN_CPUS_PER_TASK _gpus= _total_gpus _gpus_per_task=
    local _node_range _included _excluded _relative _candidates=() _node_count _nodes _counts=() _gpu_slots _last_rank
    local _has_labels=${SLURM_LABELIO:+1} _kills_on_failure=$SLURM_KILL_BAD_EXIT _mpi=$SLURM_MPI_TYPE _mpiexec _mpi_kind
    local _input= _output= _error= _open_mode=$TRIMAST_SLURM_OPEN_MODE _step=$_own_node-$$ _id _signal _code _witness
    local _gpu_binding=$SLURM_GPU_BIND _tasks_per_gpu _limit_s _wait_s=${SLURM_WAIT#0} _rendezvous= _timer
    # A step within a step would wait for its parent forever.
    local _overlaps=${SLURM_STEP_ID:+1}
    [[ -z $SLURM_OVERLAP$SLURM_OVERCOMMIT ]] || _overlaps=1
    _parse_step_options "$@"
    _size_step
    trap 'rm -f "$_state/step.$$"' EXIT
    : >"$_state/step.$$"
    # Only one step collects slots at a time, or two could take the same ones.
    {
        ((_overlaps)) || flock 9 || _refuse "needs the program flock"
        _take_nodes
    } 9>>"$_state/queue"
    {
        flock 9
        _id=$(wc -l <"$_state/steps")
        echo >&9
    } 9>>"$_state/steps"
    _export_step_size "$_id"
    [[ -z $TRIMAST_NODE_HOSTS ]] || _find_rendezvous
    _prepare_step_streams

    if ((_limit_s)) || [[ $_wait_s ]]; then
        (trap '' "${_stop_signals[@]}" && _limit_step) </dev/null >/dev/null &
        _timer=$!
        disown
    fi
    (ulimit -c 0 && trap - "${_stop_signals[@]}" && exec tail -f --pid=$$ /dev/null) &>/dev/null &
    _witness=$!
    disown
    for _signal in "${_stop_signals[@]}"; do trap "_forward_signal $_signal" "$_signal"; done
    if _find_mpiexec; then
        _fan_out _run_mpi_tasks all
    else
        if ((_tasks > 1)) && [[ $_mpi != none ]]; then _forbid_mpi; fi
        _on_step_nodes _run_tasks
    fi
    _code=$?
    kill -KILL "$_witness" $_timer 2>/dev/null
    exit $_code
}

# sbcast

# Writes stdin to the file $1 with the mode $2 and the size $3. On a shared file system, all nodes write that file.
_receive_file() {
    local _temporary=$1.sbcast.$_own_node
    mkdir -p -- "$(dirname -- "$1")" && cat >"$_temporary" && [[ $(stat -c %s -- "$_temporary") == "$3" ]] &&
        chmod "$2" -- "$_temporary" || return
    if cmp -s -- "$_temporary" "$1" 2>/dev/null && [[ $(stat -c %a -- "$1") == "$2" ]]; then
        rm -- "$_temporary"
    else
        mv -fT -- "$_temporary" "$1"
    fi
}

_send_file() {
    _run_on "$1" sbcast _receive_file "$3" $(stat -Lc '%a %s' -- "$2") <"$2"
}

_broadcast_file() {
    local _words _target
    _words=$(getopt -n option -o C::fF:ps:t:v -l compress::,force,fanout:,preserve,size:,timeout:,verbose -- "$@" 2>&1) ||
        _refuse "${_words%%$'\n'*}"
    eval "set -- $_words"
    while [[ $1 != -- ]]; do shift; done
    (($# == 3)) || _refuse "needs a source and a destination"
    [[ -f $2 && -r $2 ]] || _refuse "cannot read the file $2"
    _target=$3
    [[ ! -d $3 && $3 != */ ]] || _target=$3/${2##*/}
    [[ $2 -ef $_target ]] || _receive_file "$_target" $(stat -Lc '%a %s' -- "$2") <"$2" || _refuse "cannot copy the file"
    # A copy in the sandbox would otherwise count as a change of each node.
    _exchange_files send "${!_hosts[@]}" || return
    _run_on_others _send_file "$2" "$_target" || _refuse "cannot copy the file to all nodes"
    _exchange_files fetch "${!_hosts[@]}"
}

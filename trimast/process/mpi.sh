#!/bin/bash
# Makes the mpiexec of one MPI fail a program for the other, whose ranks would each be rank 0 of 1, and succeed.
#
# This file is a part of both trimast/slurm/runtime.sh and agent/runtime/node.sh. The variables that make a library fail can be set
# only for the ranks, because a program may also run without an mpiexec.

_start_open_mpi_rank() {
    ((OMPI_COMM_WORLD_SIZE == 1)) || export PMI_PORT='(use the mpiexec of MPICH):1'
    # Open MPI finds a program in the current directory, too.
    [[ $(type -P -- "$1") || ! -x $1 ]] || set -- "./$1" "${@:2}"
    exec ${TRIMAST_NODE_STATE:+"$TRIMAST_NODE_STATE/trimast-rank"} "$@"
}

# Writes the settings of both launchers into the directory $1.
_install_mpi_guards() {
    printf '#!/bin/bash\n%s\n_start_open_mpi_rank "$@"\n' "$(declare -f _start_open_mpi_rank)" >"$1/open-mpi-rank" &&
        chmod +x "$1/open-mpi-rank" &&
        echo -genv\ OMPI_MCA_{pml\ ,ess_singleton_server\ file:}use-the-mpiexec-of-open-mpi >"$1/mpich.conf"
}

_export_mpi_guards() {
    [[ -r $HYDRA_CONFIG_FILE ]] || export HYDRA_CONFIG_FILE=$1/mpich.conf
    # Open MPI splits these values into words.
    [[ $1 == *' '* ]] || export {OMPI_MCA_orte_fork_agent,PRTE_MCA_odls_base_exec_agent}="$1/open-mpi-rank"
}

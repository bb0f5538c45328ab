#!/bin/bash
#SBATCH -J threads
#SBATCH -N 1 -n 1 -c 3
#SBATCH --mem-per-cpu=50
#SBATCH -o %x.%N.%u.%j.out
#SBATCH -e %x.err

export OMP_NUM_THREADS=$SLURM_CPUS_PER_TASK
srun -c "$SLURM_CPUS_PER_TASK" printenv OMP_NUM_THREADS
echo "$SLURM_CPUS_ON_NODE CPUs with $SLURM_MEM_PER_CPU MB each" >&2

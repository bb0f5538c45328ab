#!/bin/bash
#SBATCH --job-name=serial
#SBATCH --partition=batch
#SBATCH --time=00:05:00    # five minutes
#SBATCH --mem=100M
#SBATCH --mail-type=NONE

echo "$SLURM_JOB_NAME has $SLURM_JOB_NUM_NODES node and $SLURM_MEM_PER_NODE MB"
srun sort -r input.txt
echo finished >&2

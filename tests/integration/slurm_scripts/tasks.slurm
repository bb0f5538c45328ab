#!/bin/bash
#SBATCH --nodes=1
#SBATCH --ntasks-per-node=3
#SBATCH --mem=200

scontrol show hostnames "$SLURM_JOB_NODELIST" | wc -l
srun --output=rank-%s-%2t.txt sh -c 'echo $SLURM_PROCID $SLURM_LOCALID of $SLURM_NTASKS'
srun --label wc -l <input.txt | sort

#!/bin/bash
#SBATCH --array=1-5:2%2
#SBATCH --mem=100
#SBATCH --output=line_%A_%3a.out

sed -n "${SLURM_ARRAY_TASK_ID}p" input.txt
env | grep ^SLURM_ARRAY_TASK_ | sort

#!/bin/bash
#SBATCH --array=0-1
#SBATCH --mem=100
set -eu

scratch=/tmp/job-$SLURM_JOB_ID
mkdir "$scratch"
trap 'rm -r "$scratch"' EXIT
cp "$SLURM_SUBMIT_DIR/input.txt" "$scratch"
cd "$scratch"
tr a-z A-Z <input.txt >result.txt
cd "$SLURM_SUBMIT_DIR"
cp "$scratch/result.txt" "result-$SLURM_ARRAY_TASK_ID.txt"

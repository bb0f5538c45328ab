#!/bin/bash
#SBATCH --time=2
#SBATCH --signal=B:USR1@115
#SBATCH --mem=100

trap 'echo saved >checkpoint.txt; kill $!; exit 0' USR1
sleep 600 &
wait

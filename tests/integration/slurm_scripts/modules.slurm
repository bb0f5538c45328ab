#!/bin/bash
#SBATCH --mem=100

module purge
module load python/3.11
wc -l input.txt >result.txt

#!/bin/bash
#SBATCH --input=input.txt
#SBATCH --output=history.txt
#SBATCH --open-mode=append
#SBATCH --export=ALL,PATTERN=e
#SBATCH --mem=100

grep "$PATTERN"
#SBATCH --nodes=100

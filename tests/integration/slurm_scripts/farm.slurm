#!/bin/bash
#SBATCH --ntasks=2
#SBATCH --mem-per-cpu=100

square() { echo $(($1 * $1)) >"square-$1.txt"; }
export -f square
for number in 1 2 3 4; do
    srun --quiet --exclusive -N1 -n1 bash -c "square $number" &
done
wait
cat square-*.txt

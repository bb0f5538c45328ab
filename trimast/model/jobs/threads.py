"""The variables from which numerical libraries take their number of threads.

The command line needs them, so this file imports little.
"""

from typing import Final

OPENMP_VARIABLE: Final = "OMP_NUM_THREADS"
OPENMP_LIMIT: Final = "OMP_THREAD_LIMIT"
"""A hard cap, which a task has only if its job sets it.

A program that asks for more threads gets fewer without an error, and PyTorch then computes wrong
results. The other variables are defaults that a program can change.
"""
OPENMP_OVERRIDES: Final = (
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "NUMEXPR_NUM_THREADS",
)
"""The variables that take precedence over `OPENMP_VARIABLE`."""
THREAD_VARIABLES: Final = (
    OPENMP_VARIABLE,
    *OPENMP_OVERRIDES,
    "NUMBA_NUM_THREADS",
    "TF_NUM_THREADS",
    "JULIA_NUM_THREADS",
    "GOMAXPROCS",
    "LOKY_MAX_CPU_COUNT",
    "POLARS_MAX_THREADS",
    "PYTHON_CPU_COUNT",
    "RAYON_NUM_THREADS",
    "ORT_INTRA_OP_NUM_THREADS",
    "MC_CORES",
    "R_PARALLELLY_AVAILABLECORES_FALLBACK",
)

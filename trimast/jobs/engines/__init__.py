"""The parts that `map` and the adapters for Dask, submitit and Snakemake have in common."""

"""The implementation of `snakemake --executor trimast`; see docs/python.md."""

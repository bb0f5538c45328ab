"""The implementation of `snakemake --executor trimast`; see docs/guides/python.md."""

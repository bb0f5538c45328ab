"""The implementation of `snakemake --executor trimast`; see docs/python.md."""

from importlib.util import find_spec

if find_spec("snakemake_interface_executor_plugins") is None:
    raise ImportError("the Snakemake plugin needs an extra: pip install 'trimast[snakemake]'")

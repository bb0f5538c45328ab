"""Runs Dask workers as Trimast jobs; see docs/guides/python.md.

with TrimastCluster(n_workers=4, cpus=2, memory="4G") as cluster, Client(cluster) as client:
    print(client.submit(sum, [1, 2]).result())
"""

from importlib.util import find_spec

if find_spec("distributed") is None:
    raise ImportError("trimast.dask needs Dask; install it: pip install 'trimast[dask]'")

from trimast.dask.cluster import TrimastCluster

__all__ = ["TrimastCluster"]

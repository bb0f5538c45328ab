"""Hides failovers from Mesos frameworks that connect through `trimast proxy`.

They use the v1 API over HTTP, or the native driver (libmesos), as Marathon and Aurora do.
"""

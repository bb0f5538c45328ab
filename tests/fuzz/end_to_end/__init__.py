"""Fuzzes whole clusters: no request crashes a process, and no response is an internal error.

Requests begin as valid ones (`*_calls.py`), because others fail at the first check. Then one value
is replaced by a malformed one. Seed and number determine a request, so each can be repeated.
"""

"""Fuzzes whole clusters: no request ends a process, and no answer is an internal error.

Requests begin as valid ones (`*_calls.py`), because others fail at the first check. Then one value
is replaced by an odd one. Seed and number determine a request, so each can be repeated.
"""

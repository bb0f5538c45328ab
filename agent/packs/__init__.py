"""Seals the results of finished attempts, and then only reads, copies and deletes them.

See docs/explanations/stored-data.md.
"""

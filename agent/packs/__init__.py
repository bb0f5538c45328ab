"""What finished attempts have written: sealed once, and then only read, copied and deleted.

See docs/explanations/stored-data.md.
"""

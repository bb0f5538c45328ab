"""Times every feature through every interface; see `__main__.py`."""

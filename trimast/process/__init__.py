"""Building blocks of every server process: settings, logging, the event loop and system calls."""

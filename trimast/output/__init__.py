"""Reads the output and the files of tasks, for the command line, the SDK and the masters."""

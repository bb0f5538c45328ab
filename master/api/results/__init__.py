"""The routes that read the output and the results of tasks."""

"""Views of jobs and their attempts."""

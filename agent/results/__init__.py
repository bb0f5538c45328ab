"""Uploads the results of jobs to result stores, and downloads them as input."""

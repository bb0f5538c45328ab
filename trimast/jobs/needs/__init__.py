"""Finds the data and the variables that a job's code names, and settles whether they travel."""

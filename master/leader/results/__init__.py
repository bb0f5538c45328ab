"""Locates, audits, describes and evicts the results of jobs."""

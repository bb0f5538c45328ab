"""The input files of jobs: their store on each master, and their replication."""

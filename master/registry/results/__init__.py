"""The results of jobs: who reads them, which are lost, and how long they are kept."""

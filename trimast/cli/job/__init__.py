"""Commands that submit, list and follow jobs."""

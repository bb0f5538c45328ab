"""Jobs in the registry: their records, and the commands that submit, start and finish them."""

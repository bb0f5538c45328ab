"""The routes that submit, show and control jobs."""

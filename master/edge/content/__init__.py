"""Files that are uploaded with jobs. They are stored next to the log and served to agents."""

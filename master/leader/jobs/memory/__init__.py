"""The leader's memory of pending stops and cron runs."""

"""Drills: commands that kill or freeze processes, and verify that no work is affected."""

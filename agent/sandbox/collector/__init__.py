"""Deletes what finished tasks have left on the disk, the least valuable files first."""
